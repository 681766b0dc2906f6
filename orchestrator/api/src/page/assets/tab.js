// Shows the cluster's tone in the title and the icon of the browser's tab.

import { SHAPES } from "./parts.js";
import { useLayoutEffect } from "./vendor/preact.js";

/** @import { Connection } from "./connection.js" */
/** @import { Tone } from "./view.js" */

/** @type {Record<Tone, {sign: string, colour: string}>} */
const LOOKS = {
  good: { sign: "✓", colour: "#1fa463" },
  busy: { sign: "◔", colour: "#d98e04" },
  bad: { sign: "⚠", colour: "#e5484d" },
  idle: { sign: "○", colour: "#8591a2" },
};

/**
 * @param {Connection} connection
 * @returns {{tone: Tone, sentence: string}}
 */
function headline({ phase, view }) {
  if (phase === "logged out") return { tone: "idle", sentence: "Not logged in" };
  if (phase === "broken") return { tone: "idle", sentence: "No connection" };
  return view.summary ?? { tone: "idle", sentence: "Connecting" };
}

/**
 * @param {Connection} connection
 * @returns {void}
 */
export function useTab(connection) {
  const { tone, sentence } = headline(connection);
  useLayoutEffect(() => {
    const { sign, colour } = LOOKS[tone];
    document.title = `${sign} ${sentence} · orchd`;
    const icon =
      `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16">` +
      `<path fill="${colour}" fill-rule="evenodd" d="${SHAPES[tone]}"/></svg>`;
    const address = `data:image/svg+xml,${encodeURIComponent(icon)}`;
    document.querySelector("link[rel=icon]")?.setAttribute("href", address);
  }, [tone, sentence]);
}

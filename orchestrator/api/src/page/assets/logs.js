// Shows logs that follow. They stand still while the user has scrolled up to read.

import { moment, count, whole } from "./format.js";
import { MOST_LINES, plain, useTail } from "./tail.js";
import { html, useLayoutEffect, useMemo, useRef, useState } from "./vendor/preact.js";

/** @import { Line, Tail } from "./tail.js" */
/** @import { Markup } from "./vendor/preact.js" */

/** This near to the end, in pixels, the logs count as scrolled to the end. */
const NEAR = 8;

/**
 * The markup of the lines on the screen. Preact skips markup that it has drawn before.
 * @type {WeakMap<Line, Markup>}
 */
const drawn = new WeakMap();

/**
 * @param {Line} line
 * @returns {Markup}
 */
function row(line) {
  const source = `${line.task}@${line.host}${line.stderr ? " stderr" : ""}`;
  const markup =
    drawn.get(line) ??
    html`
      <p key=${line.number} class=${line.stderr ? "stderr" : ""}>
        <small>${`${moment(line.at)} ${source} `}</small>${plain(line.text)}
      </p>
    `;
  drawn.set(line, markup);
  return markup;
}

/**
 * @param {{service: string, task: string | null}} props The service's id and the task's name.
 * @returns {Markup}
 */
export function Logs({ service, task }) {
  const tail = useTail(service, task);
  const [held, setHeld] = useState(/** @type {Tail | null} */ (null));
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  const lastTop = useRef(0);
  const { lines, total } = held ?? tail;
  const rows = useMemo(() => lines.map(row), [lines]);
  useLayoutEffect(() => {
    if (held || !box.current) return;
    box.current.scrollTop = box.current.scrollHeight;
    lastTop.current = box.current.scrollTop;
  });
  const onScroll = () => {
    if (!box.current) return;
    const { scrollTop, scrollHeight, clientHeight } = box.current;
    if (scrollHeight - scrollTop - clientHeight < NEAR) setHeld(null);
    else if (scrollTop < lastTop.current) setHeld(held ?? tail);
  };
  const news = tail.total > total ? ` (${count(tail.total - total, "new line")})` : "";
  const resume = html`
    <button class="follow" onClick=${() => setHeld(null)}>↓ Follow${news}</button>
  `;
  const state = held ? "paused" : tail.trouble ? "interrupted" : "following";
  const cut = total > MOST_LINES ? `, the last ${whole(MOST_LINES)} lines` : "";
  return html`
    <section class="logs" aria-labelledby="logs">
      <header>
        <h3 id="logs" class="cut">Logs${task && ` of ${task}`}</h3>
        <small>${state}${cut}</small>
      </header>
      ${tail.trouble && html`<p class="why bad" role="alert">${tail.trouble}</p>`}
      <div class="log" ref=${box} role="log" aria-live="off" aria-labelledby="logs" tabindex="0"
        onScroll=${onScroll}>
        ${rows.length > 0 ? rows : html`<p class="empty">No logs yet.</p>`}
      </div>
      ${held && resume}
    </section>
  `;
}

// The fragment of the page's address. `#/service/NAME` and `#/service/NAME/TASK` open details.
// A fragment that does not begin with a slash is the key of a login link.

import { useEffect, useState } from "./vendor/preact.js";

/** @typedef {{service: string, task: string | null}} Choice The names whose details are open. */

/** @returns {boolean} */
export function hasKey() {
  return /^#[^/]/.test(location.hash);
}

/**
 * Returns the login key of the address, and removes it from the address and the tab's history.
 * @returns {string | null}
 */
export function takeKey() {
  if (!hasKey()) return null;
  const key = location.hash.slice(1);
  history.replaceState(null, "", location.pathname);
  return key;
}

/**
 * The link to the details of a service, or of one of its tasks.
 * @param {string} service
 * @param {string} [task]
 * @returns {string}
 */
export function linkTo(service, task) {
  const names = task === undefined ? [service] : [service, task];
  return `#/service/${names.map(encodeURIComponent).join("/")}`;
}

/** @returns {void} */
export function closeDetails() {
  if (readChoice()) location.hash = "/";
}

/** @returns {Choice | null} */
function readChoice() {
  const [start, kind, service, task] = location.hash.split("/");
  if (start !== "#" || kind !== "service" || !service) return null;
  try {
    return { service: decodeURIComponent(service), task: task ? decodeURIComponent(task) : null };
  } catch {
    // A percent sign without a valid code names no service.
    return null;
  }
}

/**
 * The service and task that the address names now.
 * @returns {Choice | null}
 */
export function useChoice() {
  const [choice, setChoice] = useState(readChoice);
  useEffect(() => {
    const read = () => setChoice(readChoice());
    read();
    addEventListener("hashchange", read);
    return () => removeEventListener("hashchange", read);
  }, []);
  return choice;
}

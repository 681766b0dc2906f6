// The page's address. Its query has the view, project, filters and open stacks. The fragments
// `#/service/NAME`, `#/service/NAME/TASK`, `#/node/NAME` and `#/volume/NAME` open details. A fragment
// that does not begin with a slash is the key of a login link.

import { useEffect, useState } from "./vendor/preact.js";

/**
 * The names whose details are open.
 * @typedef {{kind: "service" | "node" | "volume", name: string, task: string | null}} Choice
 */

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
  history.replaceState(null, "", location.pathname + location.search);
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

/**
 * @param {string} node
 * @returns {string}
 */
export function linkToNode(node) {
  return `#/node/${encodeURIComponent(node)}`;
}

/**
 * @param {string} volume
 * @returns {string}
 */
export function linkToVolume(volume) {
  return `#/volume/${encodeURIComponent(volume)}`;
}

/**
 * The attributes of a link to a view, which opens without loading the page again.
 * @param {string} view
 * @param {string} [project]
 * @returns {{href: string, onClick: (event: MouseEvent) => void}}
 */
export function viewLink(view, project = "") {
  /** @type {(event: MouseEvent) => void} */
  const onClick = (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    if (view === getParameter("view") && project === getParameter("project")) return;
    history.pushState(null, "");
    setParameter("view", view);
    setParameter("project", project);
    dispatchEvent(new PopStateEvent("popstate"));
    scrollTo(0, 0);
  };
  return { href: `?${new URLSearchParams(project ? { view, project } : { view })}`, onClick };
}

/**
 * @param {string} name
 * @returns {string}
 */
function getParameter(name) {
  return new URLSearchParams(location.search).get(name) ?? "";
}

/** @returns {void} */
export function closeDetails() {
  if (!readChoice()) return;
  location.hash = "/";
  setParameter("search", "");
}

/**
 * @param {string} name
 * @param {string} value An empty one removes the parameter.
 * @returns {void}
 */
function setParameter(name, value) {
  const address = new URL(location.href);
  if (value) address.searchParams.set(name, value);
  else address.searchParams.delete(name);
  history.replaceState(null, "", address);
}

/**
 * A parameter of the address, and a function that changes it.
 * @param {string} name
 * @returns {[string, (value: string) => void]}
 */
export function useParameter(name) {
  const read = () => getParameter(name);
  const [value, setValue] = useState(read);
  useEffect(() => {
    const onHistory = () => setValue(read());
    addEventListener("popstate", onHistory);
    return () => removeEventListener("popstate", onHistory);
  }, [name]);
  /** @type {(value: string) => void} */
  const change = (value) => {
    setValue(value);
    setParameter(name, value);
  };
  return [value, change];
}

/** @returns {Choice | null} */
function readChoice() {
  const [start, kind, name, task] = location.hash.split("/");
  if (start !== "#" || (kind !== "service" && kind !== "node" && kind !== "volume") || !name) return null;
  try {
    return { kind, name: decodeURIComponent(name), task: task ? decodeURIComponent(task) : null };
  } catch {
    // A percent sign without a valid code names nothing.
    return null;
  }
}

/**
 * The details that the address names now.
 * @returns {Choice | null}
 */
export function useChoice() {
  const [choice, setChoice] = useState(readChoice);
  useEffect(() => {
    const read = () => setChoice(readChoice());
    read();
    // Not `hashchange`, which does not fire if the query changes too.
    addEventListener("popstate", read);
    return () => removeEventListener("popstate", read);
  }, []);
  return choice;
}

// Logs in, follows `/view`, and connects again when the stream breaks.

import { hasKey, takeKey } from "./address.js";
import { Refusal, TOKEN, backoff, messageOf, pause, readLines, useVisible } from "./stream.js";
import { useEffect, useLayoutEffect, useState } from "./vendor/preact.js";
import { EMPTY, apply } from "./view.js";

/** @import { Change, View } from "./view.js" */

/**
 * @typedef {object} Connection
 * @property {"connecting" | "live" | "broken" | "logged out"} phase
 * @property {View} view
 * @property {number} lastLine When the last line arrived, in ms since 1970.
 * @property {string | null} trouble Why the stream is broken, or why the login has failed.
 */

/** @typedef {(change: (old: Connection) => Connection) => void} Update */

/** A hidden tab reads one line this often, so that its title and icon stay true. */
const GLANCE_MS = 60_000;

/** @type {Connection} */
const START = { phase: "connecting", view: EMPTY, lastLine: 0, trouble: null };

/**
 * Exchanges the key in the address for a token, if there is a key.
 * @returns {Promise<string | null>} Why the login has failed.
 */
async function logIn() {
  const key = takeKey();
  if (key === null) return null;
  try {
    const headers = { "Content-Type": "application/json" };
    const body = JSON.stringify({ key });
    const response = await fetch("login", { method: "POST", headers, body });
    if (!response.ok) return (await Refusal.of(response)).message;
    localStorage.setItem(TOKEN, (await response.json()).token);
    return null;
  } catch {
    return "The link did not log you in, because the connection to orchd has failed.";
  }
}

/**
 * Keeps the view current until the signal aborts or orchd asks for a login.
 * @param {Promise<string | null>} login
 * @param {Update} update
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
async function follow(login, update, signal) {
  const loginTrouble = await login;
  for (let failures = 0; !signal.aborted; failures += 1) {
    try {
      for await (const batch of readLines("view", signal)) {
        const changes = /** @type {Change[]} */ (batch);
        failures = 0;
        update((old) => {
          const view = changes.reduce(apply, old.view);
          return { phase: "live", view, lastLine: Date.now(), trouble: null };
        });
        if (document.hidden) break;
      }
    } catch (error) {
      if (error instanceof Refusal && error.status === 401) {
        const ended = localStorage.getItem(TOKEN) && "Your login has expired, or its token was removed.";
        update(() => ({ ...START, phase: "logged out", trouble: loginTrouble ?? ended }));
        return;
      }
      update((old) => ({ ...old, phase: "broken", trouble: messageOf(error) }));
    }
    await pause(document.hidden ? GLANCE_MS : backoff(failures), signal);
  }
}

/**
 * The cluster as orchd shows it, and the state of the connection.
 * @returns {Connection}
 */
export function useConnection() {
  const [connection, update] = useState(START);
  const [login, setLogin] = useState(logIn);
  const visible = useVisible();
  useEffect(() => {
    // A link that is pasted into an open tab changes only the fragment, and loads nothing.
    const onAddress = () => hasKey() && setLogin(logIn());
    onAddress();
    addEventListener("hashchange", onAddress);
    return () => removeEventListener("hashchange", onAddress);
  }, []);
  // Not `useEffect`, which waits for a frame to be drawn. A hidden tab draws none.
  useLayoutEffect(() => {
    const stop = new AbortController();
    follow(login, update, stop.signal);
    return () => stop.abort();
  }, [login, visible]);
  return connection;
}

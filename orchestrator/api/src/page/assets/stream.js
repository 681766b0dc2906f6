// Reads orchd's endless answers, which have one JSON value on each line.

import { useEffect, useState } from "./vendor/preact.js";

/** orchd sends a line at least every 5 s. After this longer silence, the stream counts as lost. */
const SILENCE_MS = 15_000;
const FIRST_PAUSE_MS = 500;
const LONGEST_PAUSE_MS = 5_000;

/** The name under which the login is stored. A cookie would go to every port of the host. */
export const TOKEN = "orchd-token";

/** An answer of orchd with the status of an error. */
export class Refusal extends Error {
  /**
   * @param {number} status
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }

  /**
   * @param {Response} response
   * @returns {Promise<Refusal>}
   */
  static async of(response) {
    // A proxy in front of orchd may answer with something else than JSON.
    const body = await response.json().catch(() => null);
    const message = body?.message ?? `The server responded with status ${response.status}.`;
    return new Refusal(response.status, String(message));
  }
}

/**
 * Waits for a time, or until the signal ends the waiting.
 * @param {number} milliseconds
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export function pause(milliseconds, signal) {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, signal.aborted ? 0 : milliseconds);
    signal.addEventListener("abort", end);
  });
}

/**
 * The pause before the next attempt, which grows with the number of failures in a row.
 * @param {number} failures
 * @returns {number} milliseconds
 */
export function backoff(failures) {
  return Math.min(FIRST_PAUSE_MS * 2 ** failures, LONGEST_PAUSE_MS);
}

/**
 * Sends a request with the login. A status of an error is thrown.
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {Promise<Response>}
 */
export function get(path, signal) {
  return send(path, { signal });
}

/**
 * The same for a change.
 * @param {string} path
 * @param {object} body
 * @returns {Promise<Response>}
 */
export function post(path, body) {
  const headers = { "Content-Type": "application/json" };
  return send(path, { method: "POST", headers, body: JSON.stringify(body) });
}

/**
 * @param {string} path
 * @param {RequestInit} request
 * @returns {Promise<Response>}
 */
async function send(path, request) {
  const login = { Authorization: `Bearer ${localStorage.getItem(TOKEN) ?? ""}` };
  const headers = { ...request.headers, ...login };
  const response = await fetch(path, { ...request, headers, cache: "no-store" });
  if (!response.ok) throw await Refusal.of(response);
  return response;
}

/**
 * Yields the values of a stream in batches, as they arrive. The stream is closed when the caller
 * leaves its loop or the signal aborts. Every other end throws an error with a sentence for users.
 * @template T
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<T[], void, void>}
 */
export async function* readLines(path, signal) {
  const request = new AbortController();
  const close = () => request.abort();
  signal.addEventListener("abort", close);
  let silence = setTimeout(close, SILENCE_MS);
  try {
    const response = await get(path, request.signal);
    if (!response.body) throw await Refusal.of(response);
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      if (signal.aborted) return;
      clearTimeout(silence);
      silence = setTimeout(close, SILENCE_MS);
      const lines = chunk.value.split("\n");
      lines[0] = rest + lines[0];
      rest = lines.pop() ?? "";
      if (lines.length > 0) yield lines.filter(Boolean).map((line) => JSON.parse(line));
      // In a flood the next chunk is always ready, so the browser needs a turn to draw.
      await pause(0, signal);
    }
  } catch (error) {
    if (signal.aborted) return;
    if (error instanceof Refusal) throw error;
    if (request.signal.aborted) throw new Error(`No data from orchd for ${SILENCE_MS / 1000} s.`);
    throw new Error("The connection to orchd has failed.");
  } finally {
    clearTimeout(silence);
    signal.removeEventListener("abort", close);
    close();
  }
  throw new Error("orchd has closed the connection.");
}

/**
 * The sentence for users in something that was thrown.
 * @param {unknown} error
 * @returns {string}
 */
export function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}

/**
 * Whether the tab is visible. A hidden tab keeps no stream open, because a browser has only six
 * connections to a host for all its tabs.
 * @returns {boolean}
 */
export function useVisible() {
  const [visible, setVisible] = useState(!document.hidden);
  useEffect(() => {
    const read = () => setVisible(!document.hidden);
    read();
    document.addEventListener("visibilitychange", read);
    return () => document.removeEventListener("visibilitychange", read);
  }, []);
  return visible;
}

// Follows `/logs` of a service, and keeps its last lines.

import { backoff, messageOf, pause, readLines, useVisible } from "./stream.js";
import { useLayoutEffect, useState } from "./vendor/preact.js";

/**
 * `continues` says that the task's next entry is the rest of this line.
 * @typedef {{task: string, host: string, time: string, stderr: boolean, text: string, continues: boolean}} Entry
 */
/** @typedef {Entry & {number: number, at: number}} Line `at` is the time in ms since 1970. */

/**
 * @typedef {object} Wanted
 * @property {string} service The service's id.
 * @property {string | null} task The name of the only task whose lines are wanted.
 * @property {string} search The text that they must have.
 */

/**
 * @typedef {object} Tail
 * @property {Line[]} lines The last lines, in the order of their times.
 * @property {number} total The number of all lines that have arrived.
 * @property {string | null} trouble Why the stream is broken.
 */

export const MOST_LINES = 1000;
const MOST_CHARACTERS = 2000;
/** A download is held in the browser's memory. In characters. */
const LARGEST_DOWNLOAD = 200e6;
/** New lines are drawn at most this often, so that a flood leaves the page usable. */
const DRAW_MS = 200;

/** Codes for terminals (ECMA-48), and characters that would reorder the text around them. */
const CODES = new RegExp(
  [
    /(?:\x1b\[|\x9b)[0-?]*[ -/]*[@-~]?/,
    /\x1b[\]PX^_][^\x07\x1b]*(?:\x07|\x1b\\)?/,
    /\x1b[ -/]*[0-~]?/,
    /[\x00-\x08\x0a-\x0c\x0e-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/,
  ]
    .map((part) => part.source)
    .join("|"),
  "g",
);

/**
 * A line's text without codes. Of a progress bar that overwrites itself, the last state remains.
 * @param {string} text
 * @returns {string}
 */
export function plain(text) {
  const visible = text.replace(CODES, "").trimEnd();
  const last = visible.slice(visible.lastIndexOf("\r") + 1);
  return last.length > MOST_CHARACTERS ? `${last.slice(0, MOST_CHARACTERS)} […]` : last;
}

/** Collects lines, and passes the last ones on at a pace that the browser can draw. */
class Collector {
  /**
   * @param {Tail} tail The lines so far.
   * @param {(tail: Tail) => void} show
   */
  constructor(tail, show) {
    this.lines = [...tail.lines];
    this.total = tail.total;
    this.trouble = tail.trouble;
    this.show = show;
    this.timer = 0;
  }

  /**
   * @param {Entry} entry
   * @returns {void}
   */
  add(entry) {
    this.total += 1;
    this.lines.push({ ...entry, number: this.total, at: Date.parse(entry.time) || Date.now() });
    if (this.lines.length >= 2 * MOST_LINES) this.trim();
    this.drawSoon();
  }

  /**
   * @param {string | null} trouble
   * @returns {void}
   */
  report(trouble) {
    if (trouble !== this.trouble) this.drawSoon();
    this.trouble = trouble;
  }

  /** @returns {void} */
  trim() {
    this.lines = this.lines.sort((a, b) => a.at - b.at).slice(-MOST_LINES);
  }

  /** @returns {void} */
  drawSoon() {
    this.timer ||= setTimeout(() => {
      this.timer = 0;
      this.trim();
      this.show({ lines: [...this.lines], total: this.total, trouble: this.trouble });
    }, DRAW_MS);
  }
}

/**
 * Yields the wanted lines in batches. Ends only if it `isDownload`, after the past lines.
 * @param {Wanted} wanted
 * @param {boolean} isDownload
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<Entry[], void, void>}
 */
async function* readEntries({ service, task, search }, isDownload, signal) {
  const query = new URLSearchParams({ search, download: String(isDownload) });
  for await (const lines of readLines(`logs/${encodeURIComponent(service)}?${query}`, signal)) {
    const batch = /** @type {(Entry & {error?: string, end?: boolean})[]} */ (lines);
    yield batch.filter((entry) => "text" in entry && (task === null || entry.task === task));
    const failure = batch.find((entry) => entry.error);
    if (failure) throw new Error(failure.error);
    if (batch.some((entry) => entry.end)) return;
  }
}

/**
 * Saves the past lines as a text file, in the order of their times.
 * @param {Wanted} wanted
 * @param {string} name The name of the file.
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export async function download(wanted, name, signal) {
  /** @type {string[]} */
  const lines = [];
  /** @type {Map<string, number>} The line that each stream of a task has yet to finish. */
  const unfinished = new Map();
  let characters = 0;
  for await (const batch of readEntries(wanted, true, signal)) {
    for (const { time, task, host, stderr, text, continues } of batch) {
      const source = `${task} ${stderr}`;
      const index = unfinished.get(source) ?? lines.push(`${time} ${task}@${host} | `) - 1;
      lines[index] += text;
      if (continues) unfinished.set(source, index);
      else unfinished.delete(source);
      characters += text.length + 80;
    }
    if (characters > LARGEST_DOWNLOAD) {
      throw new Error('The logs are over 200 MB. Search first, or use "orchctl service logs".');
    }
  }
  if (signal.aborted) return;
  /** @type {(line: string) => string} */
  const timeOf = (line) => line.slice(0, line.indexOf(" "));
  lines.sort((a, b) => Number(timeOf(a) > timeOf(b)) - Number(timeOf(a) < timeOf(b)));
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob(lines.map((line) => `${line}\n`), { type: "text/plain" }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

/**
 * Reads the logs until the signal aborts, and connects again when the stream breaks.
 * @param {Wanted} wanted
 * @param {Collector} collector
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
async function follow(wanted, collector, signal) {
  /** @type {(entry: Entry) => string} */
  const identity = (entry) => `${entry.task} ${entry.time}`;
  for (let failures = 0; !signal.aborted; failures += 1) {
    // Each stream begins with lines that the stream before it has brought already.
    const known = new Set(collector.lines.map(identity));
    try {
      for await (const batch of readEntries(wanted, false, signal)) {
        for (const entry of batch) {
          if (!known.has(identity(entry))) collector.add(entry);
        }
        collector.report(null);
      }
    } catch (error) {
      collector.report(messageOf(error));
    }
    await pause(backoff(failures), signal);
  }
}

/**
 * The last lines of a service, or of one task. They follow while the tab is visible.
 * @param {Wanted} wanted It must not change.
 * @returns {Tail}
 */
export function useTail(wanted) {
  const [tail, setTail] = useState(/** @type {Tail} */ ({ lines: [], total: 0, trouble: null }));
  const visible = useVisible();
  useLayoutEffect(() => {
    if (!visible) return undefined;
    const stop = new AbortController();
    const collector = new Collector(tail, setTail);
    follow(wanted, collector, stop.signal);
    return () => {
      stop.abort();
      clearTimeout(collector.timer);
    };
  }, [visible]);
  return tail;
}

// Shows logs that follow. They stand still while the user has scrolled up to read.

import { useParameter } from "./address.js";
import { moment, count, ownName, whole } from "./format.js";
import { Search } from "./parts.js";
import { messageOf } from "./stream.js";
import { MOST_LINES, download, plain, useTail } from "./tail.js";
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from "./vendor/preact.js";

/** @import { Line, Tail, Wanted } from "./tail.js" */
/** @import { Markup } from "./vendor/preact.js" */

/** This near to the end, in pixels, the logs count as scrolled to the end. */
const NEAR = 8;
/** A search reads many lines, so it begins only after this pause in typing. */
const TYPING_MS = 400;

/**
 * The markup of the lines on the screen. Preact skips markup that it has drawn before.
 * @type {WeakMap<Line, Markup>}
 */
const drawn = new WeakMap();

/**
 * @param {Line} line
 * @param {string | null} stack
 * @returns {Markup}
 */
function row(line, stack) {
  const source = `${ownName(line.task, stack)}@${line.host}${line.stderr ? " stderr" : ""}`;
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
 * @param {{service: {id: string, name: string, stack: string | null}, task: string | null}} props
 * @returns {Markup}
 */
export function Logs({ service, task }) {
  const [typed, setTyped] = useParameter("search");
  const [search, setSearch] = useState(typed);
  useEffect(() => {
    const timer = setTimeout(() => setSearch(typed), TYPING_MS);
    return () => clearTimeout(timer);
  }, [typed]);
  const [isSaving, setSaving] = useState(false);
  const [trouble, setTrouble] = useState("");
  const stop = useMemo(() => new AbortController(), []);
  useEffect(() => () => stop.abort(), []);
  const wanted = { service: service.id, task, search };
  const save = async () => {
    setSaving(true);
    setTrouble("");
    const saved = download(wanted, `${task ?? service.name}.log`, stop.signal);
    await saved.catch((error) => setTrouble(`The download has failed. ${messageOf(error)}`));
    setSaving(false);
  };
  return html`
    <section class="logs" aria-labelledby="logs">
      <header>
        <h3 id="logs">Logs${task && ` of ${ownName(task, service.stack)}`}</h3>
        <${Search} label="Search the logs" value=${typed} onChange=${setTyped} />
        <button class="download" disabled=${isSaving} onClick=${save}>
          ${isSaving ? "Downloading…" : "Download"}
        </button>
      </header>
      ${trouble && html`<p class="why bad" role="alert">${trouble}</p>`}
      <${Lines} key=${search} wanted=${wanted} stack=${service.stack} />
    </section>
  `;
}

/**
 * @param {{wanted: Wanted, stack: string | null}} props
 * @returns {Markup}
 */
function Lines({ wanted, stack }) {
  const tail = useTail(wanted);
  const [held, setHeld] = useState(/** @type {Tail | null} */ (null));
  const box = useRef(/** @type {HTMLElement | null} */ (null));
  const lastTop = useRef(0);
  const { lines, total } = held ?? tail;
  const rows = useMemo(() => lines.map((line) => row(line, stack)), [lines]);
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
  const empty = wanted.search ? "No line matches the search." : "No logs yet.";
  return html`
    ${tail.trouble && html`<p class="why bad" role="alert">${tail.trouble}</p>`}
    <div class="log" ref=${box} role="log" aria-live="off" aria-labelledby="logs" tabindex="0"
      onScroll=${onScroll}>
      ${rows.length > 0 ? rows : html`<p class="empty">${empty}</p>`}
    </div>
    <small class="status">${state}${cut}</small>
    ${held && resume}
  `;
}

// What all scripts of the page share: its data, and functions that make elements and format numbers and times.
"use strict";

const UNKNOWN = "–"; // in place of a number
const $ = (id) => document.getElementById(id);
let language = localStorage.language || (navigator.language.startsWith("zh") ? "zh" : "en");
let state = null, chart = null; // the answers of /state and /band
const shown = {}; // element ID -> the data from which it was last drawn

// Lines must not break between a number and its unit.
const unbroken = (text) => text.replace(/(\d) (?=(s|ms|min|h|[KMG]i?B|秒|分钟|小时)(?![A-Za-z]))/g, "$1\u00a0");

// Never insert text as HTML: node names and server messages are untrusted.
function element(parent, tag, className, text) {
  const created = document.createElement(tag);
  if (className) created.className = className;
  if (text !== undefined) created.textContent = tag === "pre" ? text : unbroken(text);
  parent.append(created);
  return created;
}

// Redraw only what changed: otherwise a click or a selection would be lost each second
function redraw(id, data, make) {
  const now = language + JSON.stringify(data);
  if (shown[id] === now) return;
  shown[id] = now;
  $(id).replaceChildren();
  make($(id));
}

const DAY = { month: "short", day: "numeric" }, MINUTE = { hour: "2-digit", minute: "2-digit" }, SECOND = { ...MINUTE, second: "2-digit" };
const formatters = {}; // slow to create
const clock = (seconds, format = MINUTE) =>
  (formatters[language + Object.keys(format)] ??= new Intl.DateTimeFormat(language === "zh" ? "zh-CN" : "en-GB", format)).format(seconds * 1000);
// Formats a time, and adds the date if it is more than 20 hours ago.
const moment = (seconds, format) => (Date.now() / 1000 - seconds > 72000 ? `${clock(seconds, DAY)} ` : "") + clock(seconds, format);

function buttons(id, names, chosen, choose) {
  redraw(id, [names, chosen], (parent) => names.forEach((name, i) => {
    const button = element(parent, "button", "", name);
    button.setAttribute("aria-pressed", i === chosen);
    button.onclick = () => choose(i);
  }));
}

// A box with commands, and one button that copies them all.
function commands(parent, text) {
  const box = element(parent, "div", "command"), [name, done] = language === "zh" ? ["复制", "已复制"] : ["Copy", "Copied"];
  element(box, "pre", "", text);
  const copy = element(box, "button", "", name);
  copy.onclick = () => navigator.clipboard.writeText(text).then(() => { copy.textContent = done; });
}

const count = (value) => (value === null ? UNKNOWN : Math.round(value).toLocaleString("en"));
const percent = (share) => (share === null ? UNKNOWN : `${Math.round(share * 100)}\u00a0%`);
function size(bytes) {
  if (bytes === null) return UNKNOWN;
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${+(bytes / 1024 ** power).toFixed(power ? 1 : 0)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}
function span(seconds) {
  const [length, en, zh] = seconds < 100 ? [1, "s", "秒"] : seconds < 6000 ? [60, "min", "分钟"] : seconds < 172800 ? [3600, "h", "小时"] : [86400, "days", "天"];
  return `${Math.max(0, Math.round(seconds / length))} ${language === "zh" ? zh : en}`;
}

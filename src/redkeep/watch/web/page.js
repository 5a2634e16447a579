// The read-only status page. Polls /state and /band twice a second.
"use strict";

const WORDS = {
  en: { other: "中文", happened: "What happened", doing: "Worth doing", shard: "Shard", hours: ["1 hour", "24 hours", "30 days"],
        measures: ["Commands/s", "Slowest write", "Memory"], limit: "no limit", full: "full in", nothing: "Nothing yet.",
        fine: "Nothing.", unknown: "Not known yet. The next check begins within two minutes.", last: "Last interruption:",
        unwatched: "Redkeep is not watching.", since: "Last check:", stopped: "redkeep watch does not answer.", copy: "Copy", copied: "Copied" },
  zh: { other: "English", happened: "事件记录", doing: "建议处理", shard: "分片", hours: ["1 小时", "24 小时", "30 天"],
        measures: ["命令/秒", "最慢写入", "内存"], limit: "未设上限", full: "预计写满还需", nothing: "暂无事件。",
        fine: "无。", unknown: "尚未检查，两分钟内开始下一次检查。", last: "上次中断：",
        unwatched: "监控没有运行。", since: "上次检查：", stopped: "redkeep watch 没有响应。", copy: "复制", copied: "已复制" },
};
const HOURS = [1, 24, 720], DOTS = { primary: "●", replica: "○", silent: "◇" };
const $ = (id) => document.getElementById(id);
let language = localStorage.language || (navigator.language.startsWith("zh") ? "zh" : "en");
let hours = HOURS[0], measure = 0, state = null, band = null;
const shown = {};

// Never insert text as HTML: node names and server messages are untrusted.
function element(parent, tag, className, text) {
  const made = document.createElement(tag);
  if (className) made.className = className;
  if (text !== undefined) made.textContent = text;
  parent.append(made);
  return made;
}

// Redraw only what changed: otherwise a click or a selection would be lost each second
function put(id, data, make) {
  const now = language + JSON.stringify(data);
  if (shown[id] === now) return;
  shown[id] = now;
  $(id).replaceChildren();
  make($(id));
}

const clock = (seconds, days) => new Date(seconds * 1000).toLocaleString(language === "zh" ? "zh-CN" : "en-GB",
  days ? { month: "short", day: "numeric" } : { hour: "2-digit", minute: "2-digit" });
const moment = (seconds) => (Date.now() / 1000 - seconds > 72000 ? `${clock(seconds, true)} ` : "") + clock(seconds);

function buttons(id, names, chosen, choose) {
  put(id, [names, chosen], (parent) => names.forEach((name, i) => {
    const button = element(parent, "button", "", name);
    button.setAttribute("aria-pressed", i === chosen);
    button.onclick = () => choose(i);
  }));
}

function show() {
  const words = WORDS[language], silent = !state || state.age > 30, level = silent ? "error" : state.state;
  document.documentElement.lang = language;
  document.body.className = level + (state && state.shards.length > 8 ? " many" : "");
  $("language").textContent = words.other;
  $("happened").textContent = words.happened;
  $("doing").textContent = words.doing;
  $("name").textContent = state ? state.name : "";
  $("engine").textContent = state ? state.engine : "";
  const sentence = silent ? words.unwatched : state.sentence[language];
  $("sentence").textContent = sentence;
  document.title = `${level === "ok" ? "" : "● "}${state ? state.name : "Redkeep"}: ${sentence}`;
  const last = state && state.incidents.find((one) => one.lost);
  $("reason").textContent = silent ? (state ? `${words.since} ${clock(state.looked)}` : words.stopped)
    : state.reason[language] || (last ? `${words.last} ${moment(last.began)}. ${last.text[language]}` : "");
  buttons("ranges", words.hours, HOURS.indexOf(hours), (i) => { hours = HOURS[i]; look(); });
  buttons("measures", words.measures, measure, (i) => { measure = i; show(); });
  if (!state) return;
  put("shards", [state.shards, band, measure, innerWidth, document.fonts.status, matchMedia("(prefers-color-scheme: dark)").matches], (parent) => state.shards.forEach((shard) => row(parent, shard)));
  put("axis", band && [band.from, hours], (parent) => {
    const axis = element(parent, "div");
    for (let i = 0; band && i <= 4; i++) element(axis, "span", "", clock(band.from + (band.to - band.from) * i / 4, hours > 24));
  });
  put("incidents", state.incidents, (parent) => {
    state.incidents.forEach((one, i) => incident(parent, one, i));
    if (!state.incidents.length) element(parent, "p", "soft", words.nothing);
  });
  put("findings", state.findings, (parent) => {
    (state.findings || []).forEach((one) => finding(parent, one));
    if (!state.findings || !state.findings.length) element(parent, "p", "soft", state.findings ? words.fine : words.unknown);
  });
}

function row(parent, shard) {
  const words = WORDS[language], made = element(parent, "div", "shard"), nodes = element(made, "div", "nodes");
  if (shard.number) element(nodes, "b", "", `${words.shard} ${shard.number}`);
  for (const node of shard.nodes) element(nodes, "div", node.role, `${DOTS[node.role]} ${node.name}`);
  const canvas = element(made, "canvas");
  element(made, "div", measure === 0 ? "number chosen" : "number", shard.commands.toLocaleString());
  element(made, "div", measure === 1 ? "number chosen" : "number", `${shard.slowest} ms`);
  const memory = element(made, "div", shard.full_in ? "memory soon" : "memory"), size = `${(shard.memory / 2 ** 20).toFixed(0)}`;
  if (shard.limit) Object.assign(element(memory, "progress"), { max: shard.limit, value: shard.memory });
  element(memory, "div", "", shard.full_in ? `${words.full} ${shard.full_in[language]}`
    : shard.limit ? `${size} / ${(shard.limit / 2 ** 20).toFixed(0)} MiB` : `${size} MiB, ${words.limit}`);
  draw(canvas, shard.number);
}

// Columns for each moment, an outage in red with its length, an amber line without a replica, a gap where the watch did not run.
function draw(canvas, number) {
  if (!band || !canvas.clientWidth) return;
  const style = getComputedStyle(document.body), color = (name) => style.getPropertyValue(name);
  const ratio = devicePixelRatio, width = canvas.clientWidth, height = canvas.clientHeight, foot = height - 6;
  canvas.width = width * ratio;
  canvas.height = height * ratio;
  const pen = canvas.getContext("2d"), x = (time) => (time - band.from) / (band.to - band.from) * width;
  const highest = Math.max(1, ...Object.values(band.shards).flat().map((point) => point[1 + measure]));
  pen.scale(ratio, ratio);
  pen.fillStyle = color("--line");
  pen.fillRect(0, foot, width, 1);
  pen.fillStyle = color("--blue");
  for (const point of band.shards[number] || []) {
    const tall = point[1 + measure] / highest * (foot - 20);
    pen.fillRect(x(point[0]), foot - tall, Math.max(1, x(band.from + band.step) - 1.5), tall);
  }
  pen.font = `700 13px ${style.getPropertyValue("--digits")}`;
  let free = 0;
  for (const [shard, began, ended, length] of band.outages) {
    if (shard !== number) continue;
    pen.fillStyle = color("--red");
    const left = Math.min(Math.max(0, x(began)), width - 4);
    pen.fillRect(left, 17, Math.max(4, x(ended) - left), foot - 17);
    const wide = pen.measureText(length[language]).width, at = Math.min(Math.max(0, left - wide / 2), width - wide);
    if (at >= free) { pen.fillText(length[language], at, 12); free = at + wide + 8; }
  }
  pen.fillStyle = color("--amber");
  for (const [shard, began, ended] of band.alone) if (shard === number) pen.fillRect(x(began), foot + 2, Math.max(4, x(ended) - x(began)), 3);
}

function incident(parent, one, i) {
  const made = element(parent, "article");
  element(made, "time", "", moment(one.began));
  element(made, "b", "", one.text[language]);
  const steps = element(made, "ul");
  if (i < 3) for (const [time, text] of one.steps[language]) {
    const step = element(steps, "li");
    element(step, "time", "", `+${Math.max(0, time - one.began).toFixed(1)} s`);
    element(step, "span", "", text);
  }
}

function finding(parent, one) {
  const made = element(parent, "article"), what = `${one.subject}: ${one.evidence}`;
  element(made, "b", "", language === "zh" ? one.zh : what);
  element(made, "p", "", language === "zh" ? what : one.why);
  // a command may be right only under the condition before it
  for (const line of one.fix.split("\n")) {
    if (!line.startsWith("  ")) { element(made, "p", "", line); continue; }
    const code = element(made, "code", "", line.trim()), copy = element(code, "button", "", WORDS[language].copy);
    copy.onclick = () => navigator.clipboard.writeText(line.trim()).then(() => { copy.textContent = WORDS[language].copied; });
  }
}

async function get(path) {
  const answer = await fetch(path, { signal: AbortSignal.timeout(10000) }); // a broken tunnel may hang
  if (!answer.ok) throw new Error(path);
  return answer.json();
}

async function look() {
  try {
    [state, band] = await Promise.all([get("state"), get(`band?hours=${hours}`)]);
    if (!state.shards) state = null; // the watch is still connecting
  } catch { if (state) state.age = Infinity; }
  show();
}

$("language").onclick = () => { language = localStorage.language = language === "en" ? "zh" : "en"; show(); };
const again = () => look().finally(() => setTimeout(again, 500));
again();

// The read-only status page. Polls /state and /band (the charts' data) twice a second, and shows the verdict, the
// incidents and the findings. The other parts are in overview.js, charts.js and usage.js.
"use strict";

const WORDS = {
  en: { other: "中文", happened: "What happened", doing: "Worth doing", nothing: "Nothing yet.", fine: "Nothing.",
        unknown: "Not known yet. A check is running.", failed: "Not known: ", last: (time, length) => `Last interruption: ${time}, for ${length}.`,
        unwatched: "Redkeep is not watching.", looked: "Last check: ", stopped: "redkeep watch does not answer.",
        since: (time, length) => `Since ${time}, for ${length}.`, cause: "Cause: ", effects: (n) => `What follows from it (${n})`,
        others: (n) => `Other problems (${n})`, first: "First do the step at the top. The fixes appear here afterwards." },
  zh: { other: "English", happened: "事件记录", doing: "建议处理", nothing: "暂无事件。", fine: "无。",
        unknown: "正在检查，结果未知。", failed: "未知：", last: (time, length) => `上次中断：${time}，持续 ${length}。`,
        unwatched: "监控没有运行。", looked: "上次检查：", stopped: "redkeep watch 没有响应。",
        since: (time, length) => `${time} 开始，已持续 ${length}。`, cause: "原因：", effects: (n) => `连带问题（${n}）`,
        others: (n) => `其他问题（${n}）`, first: "请先完成页面顶部的步骤，之后这里会显示处理办法。" },
};
const STALE_SECONDS = 30; // as in watch/page/content.py
const opened = {}; // start time of an incident, or name of a list -> whether the reader has opened it

function show() {
  const words = WORDS[language], silent = !state || state.age > STALE_SECONDS, level = silent ? "error" : state.state;
  const trouble = silent ? null : state.trouble?.[language];
  document.documentElement.lang = language;
  document.body.className = level + (trouble ? " troubled" : "") + (state && state.shards.length > MANY_SHARDS ? " many" : "");
  $("language").textContent = words.other;
  $("happened").textContent = words.happened;
  $("doing").textContent = words.doing;
  $("name").textContent = state ? state.name : "";
  $("engine").textContent = state ? state.engine : "";
  const sentence = silent ? words.unwatched : state.sentence[language];
  $("sentence").textContent = sentence;
  document.title = `${level === "ok" ? "" : "● "}${state ? state.name : "Redkeep"}: ${sentence}`;
  $("reason").textContent = unbroken(silent ? (state ? words.looked + moment(state.looked, SECOND) : words.stopped) : subtitle(trouble, words));
  redraw("trouble", trouble, (parent) => trouble && nextStep(parent, trouble, words));
  redraw("icon", level, (icon) => {
    const color = getComputedStyle(document.body, "::before").backgroundColor;
    icon.href = `data:image/svg+xml,${encodeURIComponent(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 2 2"><circle cx="1" cy="1" r="1" fill="${color}"/></svg>`)}`;
  });
  if (!state) return;
  if (silent) { // the last values say nothing about the present
    for (const shard of state.shards) {
      Object.assign(shard, { commands: null, slowest: null, memory: null, full_in: null });
      for (const node of shard.nodes) node.role = "unknown";
    }
    for (const figure in state.traffic) state.traffic[figure] = null;
    if (state.inventory) state.inventory.current = false;
    Object.assign(state, { findings: null, findings_error: words.unwatched, cards: { en: [], zh: [] }, has_step: false });
  }
  redraw("notices", state.notices, (parent) => state.notices.forEach((notice) => element(parent, "p", "", notice[language])));
  showOverview();
  showCharts();
  showUsage(silent);
  redraw("incidents", [state.incidents, state.incidents_error], (parent) => {
    state.incidents.forEach((entry, i) => incident(parent, entry, i));
    if (!state.incidents.length) element(parent, "article", "soft", state.incidents_error ? words.failed + state.incidents_error : words.nothing);
  });
  const cards = state.cards[language];
  redraw("findings", [cards, !state.findings, state.findings_error, state.has_step], (parent) => {
    if (cards.length && state.has_step) element(parent, "article", "soft", words.first);
    cards.forEach((card) => finding(parent, card, words));
    if (!state.findings) element(parent, "article", "soft", state.findings_error ? words.failed + state.findings_error : words.unknown);
    else if (!cards.length) element(parent, "article", "soft", words.fine);
  });
}

function subtitle(trouble, words) {
  if (trouble) return state.since ? words.since(moment(state.since, SECOND), span(state.looked - state.since)) : "";
  const last = state.incidents.find((entry) => entry.last_outage)?.last_outage;
  return last ? words.last(moment(last.began), last.length[language]) : "";
}

// What the watch has seen itself is the cause only until redkeep status has answered.
function nextStep(parent, step, words) {
  if (step.cause) {
    const cause = element(parent, "p");
    element(cause, "b", "", words.cause);
    element(cause, "span", "", step.cause);
  } else if (step.seen) element(parent, "p", "", step.seen);
  if (step.outlook) element(parent, "p", "", step.outlook);
  if (step.command) {
    element(parent, "p", "", step.lead);
    commands(parent, step.command);
  }
  if (step.note) element(parent, "p", "", step.note);
  for (const kind of ["effects", "others"]) folded(parent, kind, words[kind], step[kind]);
}

function folded(parent, name, title, texts) {
  if (!texts?.length) return;
  const created = element(parent, "details", "folded");
  created.open = opened[name];
  element(created, "summary", "", title(texts.length)).onclick = () => { opened[name] = !created.open; };
  for (const text of texts) element(created, "p", "", text);
}

// Only the newest incident shows its steps until the reader opens another one.
function incident(parent, entry, i) {
  const created = element(element(parent, "article"), "details"), head = element(created, "summary");
  created.open = opened[entry.began] ?? i === 0;
  head.onclick = () => { opened[entry.began] = !created.open; };
  element(head, "time", "", moment(entry.began, SECOND));
  element(head, "b", "", entry.text[language]);
  element(head, "span", "soft", entry.outcome[language]);
  const steps = element(created, "ul");
  for (const [time, text] of entry.steps[language]) {
    const step = element(steps, "li");
    element(step, "time", "", `+${Math.max(0, time - entry.began).toFixed(1)} s`);
    element(step, "span", "", text);
  }
}

function finding(parent, card, words) {
  const created = element(parent, "article", "card");
  element(created, "b", "", card.title);
  element(created, "p", "", card.text);
  for (const [text, command] of card.fix) {
    if (text) element(created, "p", "", text);
    if (command) commands(created, command);
  }
  folded(created, card.text, words.effects, card.effects);
}

async function get(path) {
  const answer = await fetch(path, { signal: AbortSignal.timeout(10000) }); // a broken tunnel may hang
  if (!answer.ok) throw new Error(path);
  return answer.json();
}

async function refresh() {
  try {
    [state, chart] = await Promise.all([get("state"), get(`band?hours=${hours}`)]);
    if (!state.shards) state = null; // the watch is still connecting
  } catch { if (state) state.age = Infinity; }
  show();
}

$("language").onclick = () => { language = localStorage.language = language === "en" ? "zh" : "en"; show(); };
const again = () => refresh().finally(() => setTimeout(again, 500));
again();

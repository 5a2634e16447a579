// The site's search worker. Zensical's own one finds the sections, but cannot prefer some pages. So this one passes
// each query on to it, and sorts the results by the `rank` that buildsite.py gives each section.

const SETUP = 0, QUERY = 2, RESULT = 3, FAILED = 4; // the types of Zensical's messages
const MAX_RESULTS = 200;
const MAX_SIMILAR = 3;
const MAX_WORDS = 8;

const engine = new Worker("engine.js");
let sections = [];
let newest;
let queue = Promise.resolve();

const rank = (item) => sections[item.id].rank;

function ask(message) {
  return new Promise((resolve, reject) => {
    engine.onmessage = ({ data }) => (data.type === FAILED ? reject() : resolve(data));
    engine.onerror = reject;
    engine.postMessage(message);
  });
}

// Returns all pages of the engine's result as one.
async function find(query) {
  const { data: result } = await ask({ type: QUERY, data: query });
  for (let page = result.pagination.next; page; ) {
    const { data: more } = await ask({ type: QUERY, data: { ...query, page } });
    result.items.push(...more.items);
    page = more.pagination.next;
  }
  return result;
}

function wordsOf(text) {
  const parts = new Intl.Segmenter("zh", { granularity: "word" }).segment(text.toLowerCase());
  return [...parts].filter((part) => part.isWordLike).map((part) => part.segment);
}

// Within a rank, the heading with most of the words comes first, and a page's title counts for more than a section's.
function sorted(items, words) {
  const score = ({ id }) => {
    const found = words.filter((word) => sections[id].heading.some((each) => each.startsWith(word)));
    return found.join("").length + (found.length && sections[id].level === 1 ? 0.5 : 0);
  };
  return items.sort((a, b) => rank(a) - rank(b) || score(b) - score(a));
}

// The engine needs every word. Returns the sections of task pages that lack one of them.
async function similar(query, words) {
  const found = new Map();
  for (const omitted of words.length > 1 && words.length <= MAX_WORDS ? words : []) {
    const { items } = await find({ ...query, input: words.filter((word) => word !== omitted).join(" ") });
    items.filter((item) => rank(item) === 0).forEach((item) => found.set(item.id, item));
  }
  return sorted([...found.values()], words).slice(0, MAX_SIMILAR);
}

async function search(query) {
  const words = typeof query.input === "string" ? wordsOf(query.input) : [];
  const result = await find(query);
  let items = sorted(result.items, words);
  if (!items.some((item) => rank(item) === 0)) {
    items = [...(await similar(query, words)), ...items];
  }
  items = items.slice(0, MAX_RESULTS);
  return { type: RESULT, data: { ...result, items, pagination: { total: items.length } } };
}

async function answer(message) {
  if (message.type === SETUP) {
    const items = message.data.items.map((section) => ({ ...section, title: `${section.title} ${section.words}` }));
    sections = items.map((section) => ({ ...section, heading: wordsOf(section.title) }));
    postMessage(await ask({ type: SETUP, data: { ...message.data, items } }));
  } else if (message === newest) {
    postMessage(await search(message.data));
  }
}

onmessage = ({ data: message }) => {
  newest = message;
  queue = queue.then(() => answer(message)).catch(() => postMessage({ type: FAILED }));
};

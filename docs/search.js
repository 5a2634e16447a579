// The site's search worker. Zensical's own one finds the sections, but cannot prefer some pages. So this one passes
// each query on to it, and sorts the results by the `rank` that buildsite.py gives each section.

const SETUP = 0, QUERY = 2, RESULT = 3, FAILED = 4; // the types of Zensical's messages
const MAX_RESULTS = 100;
const MAX_WORDS = 8;

const engine = new Worker("engine.js");
let sections = [];
let newest;
let queue = Promise.resolve();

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

// The engine needs every word. If no task page has them all, the results without one of the words are added, the most
// specific of these queries first.
async function withFewerWords(query) {
  const parts = new Intl.Segmenter("zh", { granularity: "word" }).segment(query.input);
  const words = [...parts].filter((part) => part.isWordLike).map((part) => part.segment);
  const lists = [];
  if (words.length > 1 && words.length <= MAX_WORDS) {
    for (const omitted of words) {
      lists.push((await find({ ...query, input: words.filter((word) => word !== omitted).join(" ") })).items);
    }
  }
  return lists.sort((a, b) => a.length - b.length).flat();
}

async function search(query) {
  const rank = (item) => sections[item.id].rank;
  const ranked = (items) => items.sort((a, b) => rank(a) - rank(b));
  const result = await find(query);
  let items = ranked(result.items);
  if (typeof query.input === "string" && Intl.Segmenter && !items.some((item) => rank(item) === 0)) {
    const similar = ranked(await withFewerWords(query));
    // A name, such as that of a finding or a key, is looked up exactly.
    items = /^[!-~]+$/.test(query.input) ? [...items, ...similar] : ranked([...items, ...similar]);
  }
  items = items.filter((item, at) => items.findIndex((other) => other.id === item.id) === at).slice(0, MAX_RESULTS);
  return { type: RESULT, data: { ...result, items, pagination: { total: items.length } } };
}

async function answer(message) {
  if (message.type === SETUP) {
    sections = message.data.items;
    const items = sections.map((section) => ({ ...section, title: `${section.title} ${section.words}` }));
    postMessage(await ask({ type: SETUP, data: { ...message.data, items } }));
  } else if (message === newest) {
    postMessage(await search(message.data));
  }
}

onmessage = ({ data: message }) => {
  newest = message;
  queue = queue.then(() => answer(message)).catch(() => postMessage({ type: FAILED }));
};

// The pages. Each uses the catalog in another way.
const books = require("../catalog/books.cjs");

const remote = (url) => new Proxy({}, { get: (_, name) => async (number) => (await fetch(`${url}/${name}/${number}`)).json() });
const catalog = process.env.MODULE_URL ? remote(process.env.MODULE_URL) : books;

async function inSequence(count, call) {
  const results = [];
  for (let book = 0; book < count; book++) results.push(await call(book));
  return results;
}

const PAGES = {
  one: () => catalog.price(7),
  loop: () => inSequence(10, catalog.price),
  parallel: () => Promise.all(Array.from({ length: 8 }, (_, book) => catalog.stock(book))),
  rows: async () => (await catalog.index(1500)).length,
  text: async () => (await catalog.excerpt(7)).length,
  entities: async () => (await catalog.newest(40)).length,
  sync: () => inSequence(3, catalog.weight),
  concurrent: () => inSequence(2, catalog.stock),
  other: () => remote(process.env.OTHER_URL).price(7),
};

module.exports = (application) => {
  for (const [name, page] of Object.entries(PAGES)) {
    application.get(`/${name}`, async (_, response) => response.json({ result: await page() }));
  }
};

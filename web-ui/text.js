// Keeps all pages working with input methods and with the browser's translation. The pages need not know of either.

// Keys of an input method, such as the Enter that confirms a word, reach no field and no shortcut. Safari ends the
// composition before that key, and marks it only with the code 229. Pages get a text when it is complete.
for (const type of ["keydown", "input"]) {
    addEventListener(type, event => {
        if (event.isComposing || event.keyCode === 229) event.stopImmediatePropagation();
    }, true);
}
addEventListener("compositionend", ({ target }) => target.dispatchEvent(new Event("input", { bubbles: true })), true);

// A translator replaces text nodes by `<font>` elements, but the page still holds the nodes and would update them in vain.
// So a comment marks the place of each node. When the page uses one, the texts of its parent return to their places,
// and the translator translates them again.
const translations = new WeakMap();
const observer = new MutationObserver(remember);
observer.observe(document.body, { childList: true, subtree: true });

function remember(records) {
    const hasFont = nodes => Array.prototype.some.call(nodes, node => node.nodeName === "FONT");
    const translated = records.filter(record => hasFont(record.addedNodes) || hasFont(record.removedNodes));
    const parents = new Set(translated.map(record => record.target));
    // Backwards, so that the place of the following node is known.
    for (const record of records.filter(record => parents.has(record.target)).reverse()) {
        const parent = record.target;
        const translation = translations.get(parent) ?? { places: new Map(), added: new Set() };
        const { places, added } = translation;
        translations.set(parent, translation);
        for (const node of record.addedNodes) {
            if (node instanceof Text || node.nodeName === "FONT") added.add(node);
        }
        const next = places.get(record.nextSibling) ?? record.nextSibling;
        for (const node of record.removedNodes) {
            if (!(node instanceof Text) || places.has(node) || added.has(node)) continue;
            places.set(node, parent.insertBefore(new Comment(), parent.contains(next) ? next : null));
            beforeUse(node, () => restore(parent));
        }
    }
}

const USES = ["nodeValue", "data", "parentNode", "remove"];

function beforeUse(node, prepare) {
    for (const name of USES) {
        Object.defineProperty(node, name, {
            configurable: true,
            get: () => (prepare(), node[name]),
            set: value => {
                prepare();
                node[name] = value;
            },
        });
    }
}

function restore(parent) {
    remember(observer.takeRecords());
    const { places, added } = translations.get(parent);
    for (const node of places.keys()) USES.forEach(name => delete node[name]);
    translations.delete(parent);
    added.forEach(node => node.remove());
    places.forEach((place, node) => place.replaceWith(node));
    observer.takeRecords();
}

// Browsers offer the clipboard only to pages from this machine or with HTTPS.
navigator.clipboard ??= {
    async writeText(text) {
        const fill = event => {
            event.clipboardData.setData("text/plain", text);
            event.preventDefault();
        };
        document.addEventListener("copy", fill);
        const isCopied = document.execCommand("copy");
        document.removeEventListener("copy", fill);
        if (!isCopied) throw new Error("The browser refused to copy.");
    },
};

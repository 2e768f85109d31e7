// One event stream for all tabs, because a browser opens only six connections to a server over HTTP/1.1.
//
// This script runs in each page, and once in a shared worker that has the stream. Unlike locks and service workers, that
// needs no HTTPS. In a browser without shared workers, each visible page has its own stream.
//
// An event is `[name, data, ms since the Unix epoch]`. `open` and `error` are the states of the connection.
const SNAPSHOTS = ["status", "handlers", "nodes", "placement", "queues", "edges", "faults"];
const INCREMENTS = ["traces", "lagged"];
const RECONNECT_MS = 1500;
// A worker that is silent for so long may have ended with its process.
const SILENCE_MS = 20000;

const listeners = new Set();
// The state of the connection and the newest snapshots, for listeners that come later.
const newest = new Map();

function publish(event) {
    const [name] = event;
    if (name === "open" || name === "error") newest.clear();
    if (!INCREMENTS.includes(name)) newest.set(name, event);
    listeners.forEach(listener => listener(...event));
}

function subscribe(listener) {
    listeners.add(listener);
    newest.forEach(event => listener(...event));
}

// Ends the current connection to the server or to the worker.
let disconnect = () => {};

function connectToServer() {
    disconnect();
    const source = new EventSource("/api/v1/events");
    let retry;
    for (const name of ["open", "error", ...SNAPSHOTS, ...INCREMENTS]) {
        source.addEventListener(name, event => publish([name, event.data ?? "", Date.now()]));
    }
    // The browser itself does not retry a refused stream.
    source.addEventListener("error", () => {
        source.close();
        retry = setTimeout(connectToServer, RECONNECT_MS);
    });
    disconnect = () => {
        clearTimeout(retry);
        source.close();
    };
}

let hasWorker = "SharedWorker" in self;

function connectToWorker() {
    const worker = new SharedWorker(`${import.meta.url}?worker`, { type: "module" });
    let silence = setTimeout(connect, SILENCE_MS);
    worker.port.onmessage = ({ data }) => {
        clearTimeout(silence);
        silence = setTimeout(connect, SILENCE_MS);
        publish(data);
    };
    worker.onerror = connectWithoutWorker;
    disconnect = () => {
        clearTimeout(silence);
        worker.port.postMessage("leave");
        worker.port.close();
    };
}

function connectWithoutWorker() {
    hasWorker = false;
    connect();
}

function connect() {
    disconnect();
    try {
        if (hasWorker) connectToWorker();
        else if (!document.hidden) connectToServer();
    } catch {
        // Browsers that block storage also refuse shared workers.
        if (hasWorker) connectWithoutWorker();
    }
}

if (self.document) {
    self.subscribeToEvents = subscribe;
    // Events would pile up for a page that does not run.
    addEventListener("pagehide", () => disconnect());
    addEventListener("pageshow", event => event.persisted && connect());
    document.addEventListener("freeze", () => disconnect());
    document.addEventListener("resume", connect);
    document.addEventListener("visibilitychange", () => hasWorker || connect());
    connect();
} else {
    self.onconnect = ({ ports: [port] }) => {
        // The server has just answered this page, so an earlier error is out of date.
        if (newest.delete("error")) connectToServer();
        const forward = (...event) => port.postMessage(event);
        port.onmessage = () => listeners.delete(forward);
        subscribe(forward);
    };
    connectToServer();
}

//! The asynchronous `load` hook, for versions of Node.js without synchronous ones. It runs in a thread of its own.
import probes from "./probes.cjs";

// It is registered again after each hook of the program, and only the outermost call may act.
const loading = new Set();

/** @type {import("node:module").LoadHook} */
export async function load(url, context, next) {
  if (loading.has(url)) return next(url, context);

  loading.add(url);
  try {
    return probes.instrumentLoaded(url, await next(url, context));
  } finally {
    loading.delete(url);
  }
}

//! Decides why a function is called, if not simply by the function above it.
"use strict";
const { callerFiles, packageOf } = require("./stack.cjs");

/** @typedef {import("./spans.cjs").Span} Span */
/** @typedef {import("./calls.cjs").Definition} Definition */

// A wrapper or an event bus passes a call on within so many frames. Behind more, the library makes calls of its own.
const MAX_WRAPPER_FRAMES = 2;
const STACK_FRAMES = 16;

/** @param {Span} span @param {Span} parent @param {Definition} definition @returns {Span["role"]} */
function roleOf(span, parent, definition) {
  const { operation } = span;
  // The wrapped middleware can be a library's, which has no span.
  if (definition.form === "decorator") return operation.phase === "middleware" && isFramework(parent) ? "middleware" : "decorator";
  if (isFramework(parent)) return roleInFramework(span);

  const frames = libraryFrames(parent, definition);
  if (frames > 0 && operation.phase === "middleware" && parent.definition?.parameters.some(isContinuation)) return "middleware";
  if (definition.form === "closure" && parent.withAncestors().some((above) => above.definition?.file === definition.file)) {
    return "closure";
  }
  return frames > MAX_WRAPPER_FRAMES ? "callback" : undefined;
}

// A hook of Fastify runs the next one by calling this.
const isContinuation = (/** @type {string} */ parameter) => parameter === "done" || parameter === "next";

/** @param {Span | undefined} span @returns {boolean} */
const isFramework = (span) => !span?.definition || (span.definition.form === "decorator" && isFramework(span.parent));

// NestJS has one handler for each route, which calls guards and pipes before the controller.
const isController = (/** @type {Span} */ span) => /Controller\.(?!constructor)/.test(span.name);

/** @param {Span} span @returns {Span["role"]} */
function roleInFramework(span) {
  const { operation } = span;
  if (operation.phase !== "view") return operation.phase;
  if (operation.isAnswered) return "callback";

  if (operation.view) {
    if (isController(operation.view) || !isController(span)) return "callback";
    operation.view.role = "middleware";
  }
  operation.view = span;
  return "view";
}

// Returns the number of frames of libraries between two functions, as it was at the first call.
/** @param {Span} parent @param {Definition} definition */
function libraryFrames(parent, definition) {
  let frames = definition.libraryFrames.get(parent.definition);
  if (frames === undefined) {
    const files = callerFiles(STACK_FRAMES).slice(1).filter((file) => !file.startsWith("node:"));
    frames = [...files, ""].findIndex((file) => !packageOf(file));
    definition.libraryFrames.set(parent.definition, frames);
  }
  return frames;
}

module.exports = { isFramework, roleOf };

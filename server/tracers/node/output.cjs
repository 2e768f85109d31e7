//! Writes each operation as a line of OTLP. Most of its text is prepared once, because this runs for every request.
"use strict";
const { randomUUID } = require("node:crypto");
const { closeSync, openSync, writeSync } = require("node:fs");
const { settings } = require("./project.cjs");

/** @typedef {import("./spans.cjs").Span} Span */

const MAX_FILE_BYTES = 8 << 20;
const ORIGIN_SECONDS = Math.floor(performance.timeOrigin / 1e3);
const ORIGIN_REST_MS = performance.timeOrigin % 1e3;

// Returns an item of a list of attributes after a comma, or nothing for a value that is absent or false.
/** @param {string} key @param {string | number | boolean | undefined} value */
function attribute(key, value) {
  if (typeof value === "string") return `,{"key":"${key}","value":{"stringValue":${JSON.stringify(value)}}}`;
  if (typeof value === "number") return `,{"key":"${key}","value":{"intValue":"${Math.round(value) || 0}"}}`;
  return value ? `,{"key":"${key}","value":{"boolValue":true}}` : "";
}

// A number cannot hold all digits.
/** @param {number} time In ms since the start of the process. */
function nanoseconds(time) {
  const all = Math.round((ORIGIN_REST_MS + time) * 1e6);
  return ORIGIN_SECONDS + Math.floor(all / 1e9) + String(all % 1e9).padStart(9, "0");
}

/** @param {Span} span */
function attributesOf(span) {
  let text = span.attributes + attribute("record.role", span.role) + attribute("record.background", span.isBackground);
  if (span.calls > 1) text += attribute("record.calls", span.calls) + attribute("record.total_ns", span.totalTime * 1e6);
  if (span.measuredCalls) {
    text += attribute("record.argument_bytes", span.argumentBytes / span.measuredCalls);
    text += attribute("record.result_bytes", span.resultBytes / span.measuredCalls);
    text += attribute("record.text_bytes", span.textBytes > 0 && span.textBytes / span.measuredCalls);
    text += attribute("record.not_data", span.notData);
  }
  return text.slice(1);
}

const LINE_START =
  `{"resourceSpans":[{"resource":{"attributes":[${attribute("service.name", settings.service).slice(1)}]},` +
  `"scopeSpans":[{"scope":{"name":"cleave.record"},"spans":[`;

/** @param {Span[]} spans The root is the first. @param {boolean} hasFailed */
function encode(spans, hasFailed) {
  const trace = randomUUID().replaceAll("-", "");
  const prefix = trace.slice(0, 10);

  let line = LINE_START;
  for (const span of spans) {
    if (span.parent) line += `,{"parentSpanId":"${prefix}${100_000 + span.parent.number}",`;
    else line += hasFailed ? '{"status":{"code":2},' : "{";
    line +=
      `"traceId":"${trace}","spanId":"${prefix}${100_000 + span.number}","name":${JSON.stringify(span.name)},` +
      `"kind":${span.kind},"startTimeUnixNano":"${nanoseconds(span.startTime)}",` +
      `"endTimeUnixNano":"${nanoseconds(span.endTime)}","attributes":[${attributesOf(span)}]}`;
  }
  return `${line}]}]}]}\n`;
}

const stem = `${settings.folder}/${process.pid}-${randomUUID().slice(0, 8)}`;
let files = 0;
let descriptor = 0;
let written = 0;

/** @param {Span[]} spans @param {boolean} hasFailed */
function write(spans, hasFailed) {
  descriptor ||= openSync(`${stem}-${files++}.jsonl`, "a", 0o600);
  written += writeSync(descriptor, encode(spans, hasFailed));
  if (written < MAX_FILE_BYTES) return;

  closeSync(descriptor);
  descriptor = written = 0;
}

module.exports = { attribute, write };

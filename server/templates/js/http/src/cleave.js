// What a web application needs from Cleave. A project rarely needs to change this file.
import { getEnvironment } from "wasi:cli/environment@0.2.10";
import { getDirectories } from "wasi:filesystem/preopens@0.2.10";

/**
 * Returns `settings` and `secrets` of the handler. Fails during the build, which runs the top level of all modules.
 * @returns {Record<string, string | undefined>}
 */
export function readEnv() {
  return Object.fromEntries(getEnvironment());
}

/**
 * Returns a file of the folders in `files`, or null if there is none.
 * @param {string} path
 * @returns {Uint8Array<ArrayBuffer> | null}
 */
export function readFile(path) {
  const folders = getDirectories().map(([folder, root]) => ({ folder, root: root.replace(/\/?$/, "/") }));
  const found = folders.sort((a, b) => b.root.length - a.root.length).find(({ root }) => path.startsWith(root));
  let file;
  try {
    file = found?.folder.openAt({ symlinkFollow: true }, path.slice(found.root.length), {}, { read: true });
  } catch {
    return null;
  }
  if (file?.getType() !== "regular-file") return null;
  const content = new Uint8Array(Number(file.stat().size));
  for (let offset = 0; offset < content.length; ) {
    const [part, hasEnded] = file.read(BigInt(content.length - offset), BigInt(offset));
    content.set(part, offset);
    offset = hasEnded ? content.length : offset + part.length;
  }
  return content;
}

/**
 * Parses a body of the type `multipart/form-data`.
 * @param {Uint8Array<ArrayBuffer>} bytes
 * @param {string} boundary
 */
function parseMultipart(bytes, boundary) {
  // This encoding has one character for each byte, so positions in the text are those of the bytes.
  const text = new TextDecoder("latin1").decode(bytes);
  const decode = (/** @type {number} */ from, /** @type {number} */ to) =>
    new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes.subarray(from, to));
  const form = new FormData();
  const delimiter = `\r\n--${boundary}`;
  let start = text.indexOf(`--${boundary}`) + delimiter.length - 2;
  while (!text.startsWith("--", start)) {
    const [headEnd, end] = [text.indexOf("\r\n\r\n", start), text.indexOf(delimiter, start)];
    const head = 0 <= headEnd && headEnd < end ? decode(start, headEnd) : "";
    const disposition = /^content-disposition:(.*)/im.exec(head)?.[1] ?? "";
    const [name, fileName] = [parameter(disposition, "name"), parameter(disposition, "filename")];
    if (name === undefined) throw new TypeError("the form has a part without a name or an end");
    const type = /^content-type:(.*)/im.exec(head)?.[1].trim() ?? "text/plain";
    if (fileName === undefined) form.append(name, decode(headEnd + 4, end));
    else form.append(name, new File([bytes.slice(headEnd + 4, end)], fileName, { type }));
    start = end + delimiter.length;
  }
  return form;
}

/**
 * Returns a parameter of a header's value.
 * @param {string} header
 * @param {string} name
 */
function parameter(header, name) {
  const all = [...header.matchAll(/;\s*([\w*-]+)=(?:"([^"]*)"|([^;\s]*))/g)];
  const found = all.find(([, key]) => key.toLowerCase() === name);
  return (found?.[2] ?? found?.[3])?.replace(/%(0A|0D|22)/g, decodeURIComponent);
}

// The engine's own `formData()` reads files as text, which damages them.
for (const { prototype } of [Request, Response]) {
  const { formData } = prototype;
  prototype.formData = async function () {
    const type = this.headers.get("content-type") ?? "";
    const boundary = /^multipart\/form-data/i.test(type) && parameter(type, "boundary");
    return boundary ? parseMultipart(new Uint8Array(await this.arrayBuffer()), boundary) : formData.call(this);
  };
}

/** Further causes are left out. */
const CAUSES_MAX = 8;

/**
 * Returns an error with its stack and its causes. Those of an `AggregateError` are its members.
 * @param {unknown} error
 * @returns {string}
 */
function describeError(error) {
  const chain = [error];
  const texts = [];
  for (const one of chain) {
    if (!(one instanceof Error)) {
      texts.push(typeof one === "object" ? Object.prototype.toString.call(one) : String(one));
      continue;
    }
    texts.push(`${one}\nStack:\n${one.stack?.trimEnd().replace(/^/gm, "  ")}`);
    const causes = [...(one instanceof AggregateError ? one.errors : []), ...(one.cause == null ? [] : [one.cause])];
    chain.push(...causes.filter((cause) => !chain.includes(cause)).slice(0, CAUSES_MAX + 1 - chain.length));
  }
  return texts.join("\nCaused by: ");
}

// The engine prints an error without its stack. In this form, Cleave adds it to the span of a failed request.
const printError = console.error.bind(console);
console.error = (...values) => printError(...values.map((value) => (value instanceof Error ? describeError(value) : value)));

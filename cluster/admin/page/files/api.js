// Requests to the node's HTTP API, and the session of a user who has signed in.

const storageName = "sheepdog session " + location.pathname;

/** The session key, where the browser refuses to store it. */
let unstored = "";

/** @returns {string} the session key, or "" */
export function session() {
  if (window.top !== window) return ""; // another site could trick the user into clicking
  try {
    return localStorage.getItem(storageName) ?? "";
  } catch {
    return unstored;
  }
}

/** @param {string} key "" forgets the session */
export function keepSession(key) {
  try {
    if (key) localStorage.setItem(storageName, key);
    else localStorage.removeItem(storageName);
  } catch {
    unstored = key;
  }
}

/** @type {(token: string) => Record<string, string>} */
export const authorization = (token) => (token ? { Authorization: "Bearer " + token } : {});

/** The page's address. location.href may hold a proxy's password, which fetch refuses. */
export const base = location.origin + location.pathname;

/** An answer with an error. */
export class Refusal extends Error {
  /**
   * @param {string} code
   * @param {string} text
   */
  constructor(code, text) {
    super(text);
    this.code = code;
  }
}

/**
 * A tag for paths of the API: each value becomes exactly one segment.
 * @param {TemplateStringsArray} parts
 * @param {...string} values
 * @returns {string}
 */
export function route(parts, ...values) {
  if (values.some((value) => /^\.{0,2}$/.test(value))) {
    throw new Error("A browser cannot address this name. Change it with `sheep vdi rename`, or use `sheep vdi delete`.");
  }
  return String.raw(parts, ...values.map(encodeURIComponent));
}

/** How many milliseconds the node may take for an answer that needs no work. */
export const patience = 10000;

/**
 * Fetches a text, and gives up after `patience`.
 * @param {string} url
 * @param {Record<string, string>} [headers]
 * @returns {Promise<{ok: boolean, text: string} | null>} null if the node does not answer
 */
export async function fetchSoon(url, headers) {
  const abort = new AbortController();
  const deadline = setTimeout(() => abort.abort(), patience);
  try {
    const answer = await fetch(url, { headers, signal: abort.signal, cache: "no-store" });
    return { ok: answer.ok, text: await answer.text() };
  } catch {
    return null;
  } finally {
    clearTimeout(deadline);
  }
}

const probePause = 2000; // milliseconds

/**
 * Aborts a request once the node stops answering others. A fixed limit would break off work that
 * takes long, such as shrinking.
 * @param {AbortController} request its owner aborts it when it has ended
 * @returns {Promise<void>}
 */
async function watch(request) {
  do await new Promise((resume) => setTimeout(resume, probePause));
  while (!request.signal.aborted && (await fetchSoon(new URL("page/icon.svg", base).href))?.ok);
  request.abort();
}

/**
 * @typedef {object} Options
 * @property {object} [body]
 * @property {boolean} [force]
 * @property {string[]} [uids] of the VDIs that the user saw; they are empty below level 12
 * @property {string} [token]
 * @property {boolean} [harmless] the request changes nothing, although it is no GET
 * @property {(text: string) => void} [warn] gets the warnings of a route that can stream its answer
 *
 * @typedef {[method: string, path: string, options?: Options]} Request the path is below /v1/
 */

/**
 * Sends a request, and returns the JSON of its answer.
 * @param {Request} request
 * @returns {Promise<any>}
 */
export async function call(...request) {
  const [method, path, options = {}] = request;
  const { body, force, uids = [], token = session(), harmless = method === "GET", warn } = options;
  const url = new URL("v1/" + path, base);
  if (force) url.searchParams.set("force", "1");
  if (warn) url.searchParams.set("progress", "1");
  const abort = new AbortController();
  watch(abort);
  const headers = authorization(token);
  if (uids.some(Boolean)) headers["If-Match"] = uids.map((uid) => `"${uid}"`).join(", ");
  const answer = await fetch(url.href, { method, headers, body: JSON.stringify(body), signal: abort.signal }).catch(() => null);
  const lines = await answer?.text().then((text) => text.trim().split("\n").map((line) => JSON.parse(line))).catch(() => null);
  abort.abort();
  const last = lines?.at(-1);
  if (answer && !answer.ok) throw new Refusal(last?.code ?? "", last?.error ?? `The answer has status ${answer.status}.`);
  for (const line of lines ?? []) if (line.warning) warn?.(line.warning.text);
  if (warn && last?.error) throw new Refusal(last.error.code, last.error.error);
  const result = warn ? last?.result : last;
  if (result) return result;
  throw new Error("The node did not answer." + (harmless ? "" : " Check whether the change was made before you repeat it."));
}

/** @typedef {{text: string, warnings?: string[]}} Preview */

/**
 * Returns what the command sheep would say about a request, and changes nothing.
 * @param {Request} request
 * @returns {Promise<Preview>}
 */
export function preview(...request) {
  const [method, path, options] = request;
  return call("POST", "preview", { ...options, body: { method, path: "/v1/" + path, body: options?.body }, harmless: true });
}

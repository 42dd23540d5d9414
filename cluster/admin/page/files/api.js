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
    throw new Error("A browser cannot address this name: use the command sheep.");
  }
  return String.raw(parts, ...values.map(encodeURIComponent));
}

/**
 * Sends a request, and returns the JSON of its answer.
 * @param {string} method
 * @param {string} path below /v1/
 * @param {{body?: object, force?: boolean, token?: string}} [options]
 * @returns {Promise<any>}
 */
export async function call(method, path, options = {}) {
  const { body, force, token = session() } = options;
  const url = new URL("v1/" + path, base);
  if (force) url.searchParams.set("force", "1");
  const headers = authorization(token);
  const answer = await fetch(url.href, { method, headers, body: JSON.stringify(body) }).catch(() => null);
  const result = await answer?.json().catch(() => null);
  if (!answer || !result && answer.ok) {
    throw new Error("The node did not answer. Check whether the change was made before you repeat it.");
  }
  if (!answer.ok) throw new Refusal(result?.code ?? "", result?.error ?? `The answer has status ${answer.status}.`);
  return result;
}

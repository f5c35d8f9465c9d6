// Requests to the broker that serves this page.

export const PROXY_LOGIN = "proxy login";

/** An error response, or no response at all (`status` 0). */
export class Problem extends Error {
  constructor(status, body = {}) {
    super(body.detail || body.error?.message || `The broker responded with status ${status}.`);
    this.status = status;
    this.title = body.title;
    this.code = body.code;
    this.help = body.help;
    this.retryable = body.retryable ?? (status === 0 || status >= 500);
    this.retryAfterMs = body.retry_after_ms;
    this.outcome = body.outcome;
  }
}

/** Sends a request and returns the JSON of its response. Throws a `Problem`. */
export async function call(method, path, { body, signal } = {}) {
  const headers = { accept: "application/json" };
  if (body !== undefined) headers["content-type"] = "application/json";
  const response = await request(path, {
    method,
    headers,
    signal,
    body: body === undefined ? undefined : JSON.stringify(body),
  });
  return response.status === 204 ? null : response.json();
}

/** Like `fetch`, but throws every failure except an abort as a `Problem`. */
export async function request(path, options) {
  let response;
  try {
    response = await fetch(path, { credentials: "same-origin", cache: "no-store", redirect: "manual", ...options });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new Problem(0, {
      title: "No response",
      detail: `The broker at ${location.host} does not respond.`,
      outcome: options.method === "POST" ? "unknown" : undefined,
    });
  }
  if (response.ok) return response;
  // A login proxy redirects when its session has ended, or sends a 401 without a `code`.
  const body = await response.json().catch(() => null) ?? {};
  if (response.type === "opaqueredirect" || (response.status === 401 && !body.code && !body.error?.code)) {
    throw new Problem(401, { code: PROXY_LOGIN, detail: "The login at the proxy has ended." });
  }
  throw new Problem(response.status, body);
}

export const groupPath = (group) => `/v1/groups/${encodeURIComponent(group)}`;
export const topicPath = (topic) => `/v1/topics/${encodeURIComponent(topic)}`;

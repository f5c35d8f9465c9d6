// Requests to the broker that serves this page.

export const PROXY_LOGIN = "proxy login";
/** A list waits some seconds for a missing broker. */
const READ_TIMEOUT_MS = 15_000;
/** Longer than the brokers take to say that a change has failed. */
const CHANGE_TIMEOUT_MS = 40_000;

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

/** Sends a request and returns the JSON of its response. Throws a `Problem`, unless it is aborted. */
export async function call(method, path, { body, signal } = {}) {
  const isChange = method !== "GET";
  const timeout = AbortSignal.timeout(isChange ? CHANGE_TIMEOUT_MS : READ_TIMEOUT_MS);
  const headers = { accept: "application/json" };
  if (body !== undefined) headers["content-type"] = "application/json";
  let response;
  try {
    response = await fetch(path, {
      method,
      headers,
      body: JSON.stringify(body),
      signal: signal ? AbortSignal.any([signal, timeout]) : timeout,
      credentials: "same-origin",
      cache: "no-store",
      redirect: "manual",
    });
    if (response.ok) return response.status === 204 ? null : await response.json();
  } catch {
    signal?.throwIfAborted();
    throw new Problem(0, {
      title: "No response",
      detail: `The broker at ${location.host} does not respond.`,
      outcome: isChange ? "unknown" : undefined,
    });
  }

  // A login proxy redirects when its session has ended, or sends a 401 without a `code`.
  const refusal = await response.json().catch(() => null) ?? {};
  if (response.type === "opaqueredirect" || (response.status === 401 && !refusal.code && !refusal.error?.code)) {
    throw new Problem(401, { code: PROXY_LOGIN, detail: "The login at the proxy has ended." });
  }
  throw new Problem(response.status, refusal);
}

/** What the user may do with a `{topic}` or a `{group}`. */
export const rightsOn = (subject, signal) => call("GET", `/dashboard/rights?${new URLSearchParams(subject)}`, { signal });

export const groupPath = (group) => `/v1/groups/${encodeURIComponent(group)}`;
export const topicPath = (topic) => `/v1/topics/${encodeURIComponent(topic)}`;

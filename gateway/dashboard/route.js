// Each view has its own URL fragment, such as `#/topics/orders/messages?from=offset:42`.

export function readRoute() {
  const [path, query = ""] = location.hash.replace(/^#\/?/, "").split("?");
  return {
    path: path.split("/").filter(Boolean).map(decoded),
    query: new URLSearchParams(query),
  };
}

/** A part with a stray `%` stays as it was typed. */
function decoded(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** The URL fragment of a view. Omits query parameters that are null or empty. */
export function link(path, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== null && value !== "");
  const rest = new URLSearchParams(given).toString().replaceAll("%3A", ":");
  return `#/${path.map(encodeURIComponent).join("/")}${rest && `?${rest}`}`;
}

// Formats JSON for reading. Works on the text, so that large numbers keep all their digits.
import { html } from "./html.js";

const TOKEN = /"(?:[^"\\]|\\.)*"|[{}[\],:]|[^\s{}[\],:"]+/g;
const SIZE_MAX = 256 * 1024;
/** The spaces of all lines together, which grow with the square of the depth. */
const INDENTATION_MAX = 2 * SIZE_MAX;

/** The indented text, or null if the text is not a JSON object or array, or is too large. */
export function formatJson(text) {
  if (text.length > SIZE_MAX || !/^\s*[{[]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  return write(text.match(TOKEN));
}

function write(tokens) {
  const parts = [];
  let depth = 0;
  let indentation = 0;
  const line = () => {
    indentation += 2 * depth;
    parts.push(`\n${"  ".repeat(depth)}`);
  };
  for (const [i, token] of tokens.entries()) {
    if (indentation > INDENTATION_MAX) return null;

    const next = tokens[i + 1];
    if (token === "{" || token === "[") {
      parts.push(token);
      depth += 1;
      if (next !== "}" && next !== "]") line();
    } else if (token === "}" || token === "]") {
      depth -= 1;
      if (tokens[i - 1] !== "{" && tokens[i - 1] !== "[") line();
      parts.push(token);
    } else if (token === ",") {
      parts.push(token);
      line();
    } else if (token === ":") {
      parts.push(": ");
    } else {
      parts.push(next === ":" ? html`<span class="name">${token}</span>` : token);
    }
  }
  return parts;
}

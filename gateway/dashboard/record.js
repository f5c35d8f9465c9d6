// One message: a single line, with all details when it is opened.
import { content, decode, hexDump } from "./bytes.js";
import { bytes, moment, visible } from "./format.js";
import { Component, html } from "./html.js";
import { formatJson } from "./json.js";
import { link } from "./route.js";

const PREVIEW = 400;
const TEXT_MAX = 256 * 1024;

export const positionOf = (record) => `${record.partition}@${record.offset}`;

/** The CSS class of a list with a column for keys; empty if no message has a key. */
export const keyed = (records) => (records.some((record) => record?.key || record?.key_base64) ? "keyed" : "");

/** The live view filters the same messages ten times a second, so each is decoded once. */
const texts = new WeakMap();

/** Whether any part of the message contains `wanted`, also amid bytes that are not text. */
export function contains(record, wanted) {
  if (!texts.has(record)) texts.set(record, lowerCaseTexts(record));
  return texts.get(record).some((text) => text.includes(wanted.toLowerCase()));
}

function lowerCaseTexts(record) {
  const headers = Object.entries(record.headers ?? {}).flat(2);
  const binary = [record.key_base64, record.value_base64, ...headers.map((part) => part?.base64)];
  const all = [
    ...[record.key, record.value, record.id, record.publisher, ...headers].filter((part) => typeof part === "string"),
    ...binary.filter(Boolean).map((base64) => new TextDecoder().decode(decode(base64))),
  ];
  return all.map((text) => text.toLowerCase());
}

/** The column titles, as the first item of a list of messages. */
export const RecordTitles = () => html`
  <li class="record titles" aria-hidden="true"><div class="line">
    <span>Time</span><span>Partition@offset</span><span class="key">Key</span><span class="value">Value</span>
  </div></li>`;

export class Record extends Component {
  state = { open: this.props.open ?? false };

  shouldComponentUpdate(props, state) {
    return props.record !== this.props.record || state !== this.state;
  }

  toggle() {
    const open = !this.state.open;
    this.setState({ open });
    if (open) this.props.opened?.();
  }

  render({ record }, { open }) {
    const key = content(record, "key");
    return html`
      <li class="record ${open ? "open" : ""}">
        <button class="line" aria-expanded=${open} onClick=${() => this.toggle()}>
          <time datetime=${record.timestamp}>${moment(record.timestamp)}</time>
          <span class="place">${positionOf(record)}</span>
          <span class="key">${visible(key.text) ?? (key.binary && "binary")}</span>
          <span class="value"><${Preview} value=${content(record, "value")} /></span>
        </button>
        ${open && html`<${Details} record=${record} />`}
      </li>`;
  }
}

function Preview({ value: { text, binary } }) {
  if (binary) return html`<i>${bytes(binary.length)}, not text</i>`;
  if (text === undefined) return html`<i>no value</i>`;
  return text === "" ? html`<i>empty</i>` : visible(text.slice(0, PREVIEW));
}

function Details({ record }) {
  const { text, binary } = content(record, "value");
  const key = content(record, "key");
  const facts = [
    ["Time", record.timestamp],
    ["Key", key.binary ? hexDump(key.binary) : key.text],
    ["Id", record.id],
    ["Publisher", record.publisher],
    ["Served by", record.broker],
  ].filter(([, value]) => typeof value === "string");
  const headers = Object.entries(record.headers ?? {}).flatMap(([name, values]) => [values].flat().map((value) => [name, header(value)]));
  const here = link(["topics", record.topic, "messages"],
    { partition: record.partition, from: `offset:${record.offset}` });
  return html`
    <div class="details">
      <dl>${[...facts, ...headers].map(([name, value]) => html`
        <div><dt>${visible(name)}</dt><dd>${visible(value) || html`<i>${value === null ? "no value" : "empty"}</i>`}</dd></div>`)}</dl>
      ${binary && html`<pre tabindex="0">${hexDump(binary)}</pre>`}
      ${text && html`<pre tabindex="0">${formatJson(text) ?? text.slice(0, TEXT_MAX)}</pre>`}
      <p class="more quiet">
        ${text && html`<${CopyText} text=${text} />`}
        <a href=${here}>Link to this message</a>
        ${cut(text, binary)}
      </p>
    </div>`;
}

function cut(text, binary) {
  if (text?.length > TEXT_MAX) return "The first 256 KiB are shown.";
  if (binary?.length > 4_096) return `The first 4 KiB of ${bytes(binary.length)} are shown.`;
  return null;
}

/** The value of a header may be binary. */
function header(value) {
  return value?.base64 === undefined ? value : `base64 ${value.base64}`;
}

class CopyText extends Component {
  state = { done: false };

  async copy() {
    await navigator.clipboard.writeText(this.props.text);
    this.setState({ done: true });
  }

  render(_, { done }) {
    return html`<button class="link" onClick=${() => this.copy()}>${done ? "Copied" : "Copy value"}</button>`;
  }
}

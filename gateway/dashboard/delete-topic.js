// Deletes a topic after the user has typed its name.
import { call, topicPath } from "./api.js";
import { Dialog } from "./dialog.js";
import { bytes } from "./format.js";
import { Component, html } from "./html.js";

export class DeleteTopic extends Component {
  state = { typed: "" };

  async remove() {
    await call("DELETE", topicPath(this.props.topic.name));
    location.hash = "#/topics";
  }

  render({ topic, close }, { typed }) {
    return html`
      <${Dialog} title="Delete ${topic.name}?" verb="Delete topic" danger ready=${typed === topic.name}
                 act=${() => this.remove()} close=${close}>
        <p>All its messages (${bytes(topic.bytes)}) are removed from every broker. This cannot be undone.</p>
        <label>Type <b>${topic.name}</b> to confirm
          <input value=${typed} autofocus autocomplete="off" spellcheck="false"
                 onInput=${(event) => this.setState({ typed: event.target.value })} /></label>
      <//>`;
  }
}

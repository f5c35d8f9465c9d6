// Deletes a consumer group after the user has typed its name.
import { call, groupPath } from "./api.js";
import { Dialog } from "./dialog.js";
import { Effects, effectsOf } from "./effects.js";
import { plural } from "./format.js";
import { Component, html } from "./html.js";

export class DeleteGroup extends Component {
  state = { typed: "", effects: null };

  async componentDidMount() {
    const unknown = (problem) => [`may delete messages, which could not be counted: ${problem.message}`];
    this.setState({ effects: await effectsOf(this.props.group.name, { of: "delete" }).catch(unknown) });
  }

  async remove() {
    await call("DELETE", groupPath(this.props.group.name));
    location.hash = "#/groups";
  }

  render({ group, close }, { typed, effects }) {
    const { name, members, partitions, incomplete } = group;
    return html`
      <${Dialog} title="Delete ${name}?" verb="Delete group" danger ready=${typed === name && effects !== null}
                 act=${() => this.remove()} close=${close}>
        <p>Its positions in ${incomplete ? "all partitions" : plural(partitions.length, "partition")} are removed${members.length > 0 &&
          `, and its ${plural(members.length, "member")} ${members.length === 1 ? "ends" : "end"}`}. ${effects?.length === 0 &&
          "The topics keep their messages. "}This cannot be undone.</p>
        ${effects && html`<${Effects} effects=${effects} />`}
        <label>Type <b>${name}</b> to confirm
          <input value=${typed} autofocus autocomplete="off" spellcheck="false"
                 onInput=${(event) => this.setState({ typed: event.target.value })} /></label>
      <//>`;
  }
}

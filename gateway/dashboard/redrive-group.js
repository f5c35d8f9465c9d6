// Redelivers the messages that a consumer group has parked.
import { call, groupPath } from "./api.js";
import { Dialog } from "./dialog.js";
import { plural } from "./format.js";
import { Component, html } from "./html.js";

export class RedriveGroup extends Component {
  async redrive() {
    const { records } = await call("POST", `${groupPath(this.props.group.name)}/redrive`, { body: {} });
    this.props.changed(`${plural(records, "parked message")} will be delivered again.`);
  }

  render({ group, close }) {
    const parked = group.partitions.reduce((all, at) => all + at.aside, 0);
    return html`
      <${Dialog} title="Deliver again" verb="Deliver again" ready=${parked > 0}
                 act=${() => this.redrive()} close=${close}>
        <p>${group.name} has parked ${plural(parked, "message")}, because handling failed. Its members get them again, with
          a new count of attempts.</p>
      <//>`;
  }
}

// The access rules.
import { html } from "./html.js";
import { Listing } from "./listing.js";

const GROUP = "group:";

const opens = (rule) =>
  rule.effect === "allow" && ["*", "client/*"].includes(rule.principals) && rule.on === "*" && rule.actions.includes("all");

export class Rules extends Listing {
  path = "/dashboard/rules";
  title = "Access rules";
  noun = "rule";
  head = ["Rule", "Effect", "Principals", "Actions", "On", "Note"];
  empty = "There are no access rules: only administrators can use topics.";

  items = (found) => found.rules;
  words = (rule) => [rule.effect, rule.principals, ...rule.actions, rule.on, rule.note];

  row = (rule) => [
    rule.id,
    html`<span class="state ${rule.effect === "deny" ? "down" : "up"}">${rule.effect}</span>`,
    rule.principals,
    rule.actions.join(", "),
    rule.on.startsWith(GROUP) ? `groups ${rule.on.slice(GROUP.length)}` : `topics ${rule.on}`,
    rule.note,
  ];

  notes({ rules, trial_until: until }) {
    const open = rules.filter(opens).map((rule) => rule.id);
    return html`
      ${open.length > 0 && html`
        <p class="warn">The cluster is open: rule ${open[0]} allows every client everything that no rule denies.${" "}
          <code>quorate acl remove ${open.join(" ")}</code> closes it.</p>`}
      ${until && html`
        <p class="warn">These rules are on trial until ${new Date(until).toLocaleString("en-GB")}:${" "}
          <code>quorate acl keep</code> or <code>quorate acl undo</code>.</p>`}
      <p class="quiet">A rule that denies wins over all that allow. <code>quorate acl</code> changes them.</p>`;
  }
}

// A link to a topic, or only its text if the user may not see that topic.
import { html } from "./html.js";
import { link } from "./route.js";

export const TopicLink = ({ pulse, name, tab, query, children }) =>
  (pulse.topic(name) ? html`<a href=${link(["topics", name, tab], query)}>${children}</a>` : children);

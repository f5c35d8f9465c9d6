// The page for browsers that are not logged in.
import { html } from "./html.js";

export const Login = ({ loggedOut }) => html`
  <main class="login">
    <h1 tabindex="-1">${loggedOut ? "You are logged out" : "This page needs a login link"}</h1>
    <p>A link works once. This browser then stays logged in for 12 hours.</p>
    <ul>
      <li><code>quorate dev</code> prints a link when its brokers are ready.</li>
      <li><code>quorate gateway login</code>, run by an administrator, creates a new link.</li>
    </ul>
  </main>`;

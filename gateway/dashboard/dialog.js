// A modal dialog with a form.
import { Component, html } from "./html.js";
import { ProblemNote } from "./problem.js";

/**
 * `act` runs on submit and may throw a `Problem`. `close` is called on success and on cancel. A
 * request cannot be taken back, so the dialog stays open until it has a result.
 */
export class Dialog extends Component {
  state = { busy: false, problem: null };

  componentDidMount() {
    this.element.showModal();
  }

  async submit(event) {
    event.preventDefault();
    this.setState({ busy: true, problem: null });
    try {
      await this.props.act();
      this.element.close();
    } catch (problem) {
      this.setState({ busy: false, problem });
    }
  }

  render({ title, verb, danger, ready = true, close, children }, { busy, problem }) {
    return html`
      <dialog aria-label=${title} onClose=${close} closedby=${busy ? "none" : "closerequest"}
              onCancel=${(event) => busy && event.preventDefault()} ref=${(element) => { this.element = element; }}>
        <form onSubmit=${(event) => this.submit(event)}>
          <h2>${title}</h2>
          ${children}
          ${problem && html`<${ProblemNote} problem=${problem} />`}
          <div class="answers">
            ${busy && html`<span class="quiet" role="status">Waiting for the broker …</span>`}
            <button type="button" disabled=${busy} onClick=${() => this.element.close()}>Cancel</button>
            <button class=${danger ? "danger" : "main"} disabled=${busy || !ready}>${verb}</button>
          </div>
        </form>
      </dialog>`;
  }
}

// Drives Firefox through WebDriver BiDi. Playwright needs a patched build, and not Debian's.

import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";

import { Sandbox, eventually } from "./servers.js";

export class Firefox extends Sandbox {
  /** Uncaught exceptions and console errors. */
  problems = [];
  #responses = new Map();
  #socket;
  #context;

  async start() {
    // Without name resolution, Firefox cannot contact its vendor's services.
    writeFileSync(join(this.directory, "user.js"), 'user_pref("network.dns.disabled", true);\n');
    const args = ["--headless", "--profile", this.directory, "--remote-debugging-port", "0"];
    this.spawn("firefox", args, process.env.FIREFOX_BIN ?? "firefox-esr", { HOME: this.directory });
    let address;
    await this.waitUntilReady(() => (address = this.output.match(/listening on (ws:\S+)\n/)?.[1]));
    this.#socket = new WebSocket(`${address}/session`);
    this.#socket.onmessage = ({ data }) => {
      const message = JSON.parse(data);
      if (message.type !== "event") this.#responses.set(message.id, message);
      else if (message.params.level === "error") this.problems.push(message.params.text);
    };
    await once(this.#socket, "open");
    await this.#call("session.new", { capabilities: {} });
    await this.#call("session.subscribe", { events: ["log.entryAdded"] });
    this.#context = (await this.#call("browsingContext.getTree", {})).contexts[0].context;
  }

  goto(url) {
    const request = { context: this.#context, url, wait: "complete" };
    return this.#call("browsingContext.navigate", request);
  }

  /** Waits for a visible element that matches `selector` and contains `text`. */
  sees(selector, text = "") {
    return this.#withElement(selector, text, "true");
  }

  click(selector, text = "") {
    return this.#withElement(selector, text, "(element.focus(), element.click(), true)");
  }

  /** Types into the element that has the focus. */
  type(text) {
    const actions = [...text].flatMap((value) =>
      [{ type: "keyDown", value }, { type: "keyUp", value }]);
    return this.#performKeys(actions);
  }

  /** Presses Ctrl and a letter. */
  shortcut(letter) {
    const control = "\ue009";
    return this.#performKeys([
      ...[control, letter].map((value) => ({ type: "keyDown", value })),
      ...[letter, control].map((value) => ({ type: "keyUp", value })),
    ]);
  }

  /** Pastes through the browser's own clipboard into the element that has the focus. */
  async paste(text) {
    const expression = `navigator.clipboard.writeText(${JSON.stringify(text)})`;
    const target = { context: this.#context };
    const request = { expression, target, awaitPromise: true, userActivation: true };
    assert.equal((await this.#call("script.evaluate", request)).type, "success");
    await this.shortcut("v");
  }

  #performKeys(actions) {
    const keyboard = { type: "key", id: "keyboard", actions };
    return this.#call("input.performActions", { context: this.#context, actions: [keyboard] });
  }

  #withElement(selector, text, action) {
    const expression = `[...document.querySelectorAll(${JSON.stringify(selector)})]
      .filter((it) => it.checkVisibility() && it.textContent.includes(${JSON.stringify(text)}))
      .some((element) => ${action})`;
    const request = { expression, target: { context: this.#context }, awaitPromise: false };
    const isFound = async () => (await this.#call("script.evaluate", request)).result.value;
    return eventually(isFound, `${selector} with "${text}"`);
  }

  async #call(method, params) {
    const id = this.#responses.size;
    this.#responses.set(id, null);
    this.#socket.send(JSON.stringify({ id, method, params }));
    const response = await eventually(() => this.#responses.get(id), `the response to ${method}`);
    assert.equal(response.type, "success", response.message);
    return response.result;
  }
}

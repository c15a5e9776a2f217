// Finds the parts of the Cluster view by their roles and names, as a screen reader would.

import { eventually } from "./servers.js";

export class ClusterView {
  constructor(page) {
    this.page = page;
    this.headline = page.getByRole("heading", { level: 1 });
    this.servers = page.getByRole("region", { name: "Servers" });
    this.logs = page.getByRole("region", { name: "Logs" });
    this.timeline = page.getByRole("region", { name: "Timeline" });
    this.network = page.getByRole("region", { name: "Network" });
    this.client = page.getByRole("region", { name: "Send a request" });
    this.tutorial = page.getByRole("region", { name: "Tutorial" });
  }

  /** Waits until the headline matches, and returns the match. */
  says(pattern) {
    const match = async () => (await this.headline.textContent()).match(pattern);
    return eventually(match, `the headline ${pattern}`);
  }

  /** Waits for a leader of all servers. */
  async healthy() {
    const [, leader, term] = await this.says(/^(\w+) leads term (\d+), and .* \d failures?\.$/);
    const ids = await this.servers.locator("tbody tr").evaluateAll((rows) =>
      rows.map((row) => row.dataset.server));
    return { leader, term: Number(term), followers: ids.filter((id) => id !== leader) };
  }

  server(id) {
    return this.servers.locator(`[data-server="${id}"]`);
  }

  /** The first entry in a server's log that contains `text`. */
  entry(id, text) {
    return this.logs.locator(`[data-server="${id}"] .entry`, { hasText: text }).first();
  }

  sentence(text) {
    return this.timeline.getByRole("listitem").getByText(text).first();
  }

  button(name) {
    return this.page.getByRole("button", { name, exact: true });
  }

  /** Opens the demo's tutorial or its form, which closes the other. */
  async open(panel) {
    if (await panel.locator("details[open]").count() === 0) await panel.locator("summary").click();
  }

  /** Runs the steps of a chapter of the tutorial up to `last`, and returns their outputs. */
  async runChapter(title, last) {
    await this.open(this.tutorial);
    const option = this.tutorial.getByRole("option", { name: title });
    await this.tutorial.getByLabel("Chapter").selectOption(await option.textContent());
    const outputs = [];
    for (const step of await this.tutorial.locator(".step").all()) {
      await step.getByRole("button").click();
      await step.and(this.page.locator(":not([aria-busy])")).waitFor();
      outputs.push(await step.getByRole("status").textContent());
      if (await step.locator("code").textContent() === last) break;
    }
    return outputs;
  }

  /** Presses `action` in the demo's form. */
  async send(action, server, key, value = "") {
    await this.open(this.client);
    await this.client.getByLabel("Server").selectOption(server);
    await this.client.getByLabel("Key").fill(key);
    await this.client.getByLabel("Value").fill(value);
    await this.button(action).click();
  }

  result(text) {
    return this.client.getByRole("listitem").filter({ hasText: text }).first();
  }

  /**
   * Isolates the demo's leader with its clock stopped, so that it does not notice when the others
   * replace it. No clock runs until the partition is in place, however long that takes.
   */
  async depose(leader, followers) {
    for (const id of [...followers, leader]) {
      await this.button(`Stop clock of ${id}`).click();
      await this.button(`Start clock of ${id}`).waitFor();
    }
    await this.button(`Isolate ${leader}`).click();
    await this.network.getByText("No majority").waitFor();
    for (const id of followers) await this.button(`Start clock of ${id}`).click();
    await this.server(leader).getByText("deposed leader").waitFor();
  }

  /** Presses Tab until `target` has the focus. */
  async tabTo(target) {
    for (let presses = 0; presses < 60; presses += 1) {
      if (await target.evaluate((element) => element === document.activeElement)) return;
      await this.page.keyboard.press("Tab");
    }
    throw new Error(`Tab does not reach ${target}`);
  }

  /** Returns by how many pixels the page can be scrolled sideways. */
  overflow() {
    return this.page.locator("html").evaluate((html) => html.scrollWidth - html.clientWidth);
  }
}

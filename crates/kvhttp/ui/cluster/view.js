// The Cluster view. It polls `v1/cluster`, and passes each response to its parts. The demo's parts
// are loaded only if the response comes from the demo.

import { ApiError, requestJson, sleep } from "../api.js";
import { el, setAttributes } from "../dom.js";
import { createPace, POLL_MS } from "../pace.js";
import { createHeadline, summarize } from "./headline.js";
import { createLogs } from "./logs.js";
import { createServers } from "./servers.js";
import { createTimeline } from "./timeline.js";

/** @import { Cluster } from "./types.js" */

const DEMO_POLL_MS = 250;

/** The server waits less than this for the members' reports. */
const TIMEOUT_MS = 5000;

/** @typedef {{element: HTMLElement, update: (cluster: Cluster) => void}} Part */

/**
 * @param {HTMLElement} root
 * @param {AbortSignal} signal
 */
export async function mount(root, signal) {
  const headline = createHeadline();
  const body = el("div", { class: "cluster" });
  root.append(headline.element, body);
  /** @type {{isDemo: boolean, parts: Part[], shown: AbortController} | undefined} */
  let layout;
  signal.addEventListener("abort", () => layout?.shown.abort());
  const pace = createPace();
  while (!signal.aborted) {
    let pauseMs = POLL_MS;
    try {
      /** @type {Cluster} */
      const cluster = await requestJson("v1/cluster", { signal, timeoutMs: TIMEOUT_MS });
      const isDemo = cluster.demo !== undefined;
      // A server can take over the address of a demo while the page is open.
      if (layout?.isDemo !== isDemo) {
        const demo = isDemo ? await import("../demo/parts.js") : undefined;
        signal.throwIfAborted();
        layout?.shown.abort();
        const shown = new AbortController();
        layout = { isDemo, parts: arrange(body, demo?.createParts(shown.signal)), shown };
      }
      pauseMs = pace(Math.max(...cluster.members.map(({ report }) => report?.commit ?? 0)));
      headline.show(summarize(cluster));
      for (const part of layout.parts) part.update(cluster);
      setAttributes(body, { "data-outdated": false });
    } catch (error) {
      if (signal.aborted) return;
      if (!(error instanceof ApiError)) reportError(error);
      const detail = `The last request failed: ${error instanceof Error ? error.message : error}.`;
      headline.show({ tone: "", title: "The state of the cluster is unknown.", detail });
      setAttributes(body, { "data-outdated": true });
    }
    await sleep(layout?.isDemo ? DEMO_POLL_MS : pauseMs, signal);
  }
}

/**
 * @param {HTMLElement} body
 * @param {ReturnType<typeof import("../demo/parts.js").createParts>} [demo]
 * @returns {Part[]}
 */
function arrange(body, demo) {
  const [servers, logs] = [createServers(demo?.controls), createLogs()];
  const main = demo ? [demo.network, logs, servers] : [servers, logs];
  const aside = [...(demo ? [demo.tutorial, demo.client] : []), createTimeline()];
  setAttributes(body, { "data-demo": demo !== undefined });
  body.replaceChildren(
    el("div", { class: "cluster-main" }, ...main.map(({ element }) => element)),
    el("div", { class: "cluster-aside" }, ...aside.map(({ element }) => element)),
  );
  return [...main, ...aside];
}

// The entry point: fills the header, reports a lost connection, and shows the view that the URL's
// hash names.

import { apiEvents, isConnected, requestJson, sleep } from "./api.js";
import * as clients from "./clients/view.js";
import * as cluster from "./cluster/view.js";
import { setAttributes, setText } from "./dom.js";
import * as keys from "./keys/view.js";
import { mountAccount } from "./login.js";
import { themeSwitch } from "./theme.js";
import * as usage from "./usage/view.js";

const RECONNECT_MS = 1000;

/**
 * A view stops its requests and timers when `signal` is aborted.
 * @typedef {object} View
 * @property {string} hash
 * @property {string} title
 * @property {(root: HTMLElement, signal: AbortSignal) => unknown} mount
 */

/** @type {View} */
const CLUSTER = { hash: "#/cluster", title: "Cluster", mount: cluster.mount };
/** @type {View} */
const KEYS = { hash: "#/keys", title: "Keys", mount: keys.mount };
/** @type {View} */
const USAGE = { hash: "#/usage", title: "Usage", mount: usage.mount };
/** @type {View} */
const CLIENTS = { hash: "#/clients", title: "Clients", mount: clients.mount };

const root = byId("view");
const page = new AbortController();

/** @type {{view: View, mounted: AbortController} | undefined} */
let current;
let clusterName = "";
let isIdentifying = false;

/** @param {string} id */
function byId(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/** A view follows the part of the hash after `?` by itself. */
function route() {
  const [name] = location.hash.split("?");
  const view = [KEYS, USAGE, CLIENTS].find(({ hash }) => hash === name) ?? CLUSTER;
  if (view === current?.view) return;
  current?.mounted.abort();
  current = { view, mounted: new AbortController() };
  for (const link of document.querySelectorAll(".top nav a")) {
    setAttributes(link, { "aria-current": link.getAttribute("href") === view.hash && "page" });
  }
  showTitle();
  root.replaceChildren();
  view.mount(root, current.mounted.signal);
}

function showTitle() {
  document.title = [current?.view.title, clusterName, "kvctl"].filter(Boolean).join(" · ");
}

/** Requests the cluster's name until it arrives, which also detects that the server is back. */
async function identify() {
  if (isIdentifying) return;
  isIdentifying = true;
  for (;;) {
    const response = await requestJson("v1/cluster?local").catch(() => null);
    if (response) {
      clusterName = response.cluster;
      const place = response.server === null ? "" : ` · ${response.server}`;
      setText(byId("cluster-name"), clusterName + place);
      showTitle();
      break;
    }
    await sleep(RECONNECT_MS, page.signal);
  }
  isIdentifying = false;
}

function showConnection() {
  const lost = "The server does not respond, so this page may be out of date. Reconnecting…";
  setText(byId("connection"), isConnected() ? "" : lost);
  if (!isConnected()) void identify();
}

const account = byId("account");
account.after(themeSwitch());
mountAccount(account, root);
byId("skip").addEventListener("click", () => root.focus());
apiEvents.addEventListener("connection", showConnection);
addEventListener("hashchange", route);
route();
void identify();

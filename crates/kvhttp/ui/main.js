// The entry point: fills the header, reports a lost connection, and shows the view that the URL's
// hash names.

import { apiEvents, isConnected, requestJson, sleep } from "./api.js";
import * as clients from "./clients/view.js";
import * as cluster from "./cluster/view.js";
import { setAttributes, setText } from "./dom.js";
import { pendingEdits } from "./keys/pending.js";
import * as keys from "./keys/view.js";
import { mountAccount } from "./login.js";
import { themeSwitch } from "./theme.js";
import * as usage from "./usage/view.js";
import { knownUser, userEvents } from "./user.js";

const RECONNECT_MS = 1000;

/**
 * A view stops its requests and timers when `signal` is aborted.
 * @typedef {object} View
 * @property {string} hash
 * @property {string} title
 * @property {(root: HTMLElement, signal: AbortSignal) => unknown} mount
 * @property {(user: import("./user.js").User) => boolean} [isFor] Who can use it, if not everyone.
 */

/** @type {View} */
const CLUSTER = { hash: "#/cluster", title: "Cluster", mount: cluster.mount };
/** @type {View} */
const KEYS = { hash: "#/keys", title: "Keys", mount: keys.mount };
/** @type {View} */
const USAGE = { hash: "#/usage", title: "Usage", mount: usage.mount, isFor: usage.isFor };
/** @type {View} */
const CLIENTS = { hash: "#/clients", title: "Clients", mount: clients.mount, isFor: clients.isFor };

const VIEWS = [CLUSTER, KEYS, USAGE, CLIENTS];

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
  const view = VIEWS.find(({ hash }) => hash === name) ?? CLUSTER;
  if (view === current?.view) return;
  current?.mounted.abort();
  current = { view, mounted: new AbortController() };
  showLinks();
  showTitle();
  root.replaceChildren();
  view.mount(root, current.mounted.signal);
}

function showLinks() {
  const user = knownUser();
  for (const view of VIEWS) {
    const link = /** @type {Element} */ (document.querySelector(`.top nav a[href="${view.hash}"]`));
    const hidden = user !== null && view.isFor?.(user) === false;
    setAttributes(link, { hidden, "aria-current": view === current?.view && "page" });
  }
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
root.after(pendingEdits());
userEvents.addEventListener("change", showLinks);
byId("skip").addEventListener("click", () => root.focus());
apiEvents.addEventListener("connection", showConnection);
addEventListener("hashchange", route);
route();
void identify();

// The user of the page and their permissions, as the server last reported them. The header offers
// only the views that this user can open, and a view can start from them during an outage.

import { requestJson } from "./api.js";

/**
 * The response of `GET /v1/user`.
 * @typedef {object} User
 * @property {boolean} auth
 * @property {string | null} name
 * @property {boolean} root
 * @property {Record<string, any>[]} permissions
 */

/** Dispatches `change` after each read. */
export const userEvents = new EventTarget();

/** @type {User | null} */
let user = null;

export function knownUser() {
  return user;
}

/** @param {AbortSignal} [signal] */
export async function readUser(signal) {
  user = /** @type {User} */ (await requestJson("v1/user", { signal }));
  userEvents.dispatchEvent(new Event("change"));
  return user;
}

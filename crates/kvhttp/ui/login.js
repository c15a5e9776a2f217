// The login form, and the control in the header that shows the user. The form hides the view
// without unmounting it, so an unsaved edit survives an expired login. A change of user reloads
// the page, which leaves nothing of the previous user's data in the document or in memory.

import { ApiError, apiEvents, hasToken, logIn, logOut, resumeRequests, storage } from "./api.js";
import { el } from "./dom.js";
import { edits, hasUnsavedWork } from "./keys/edit.js";
import { readUser } from "./user.js";

const RETRY_MS = 2000;

const REQUIRED = "This cluster requires a login.";
const ENDED = "Your login has ended. Log in again to continue where you were.";
const SWITCH = "A login takes precedence over your client certificate.";

/** Passes the reason for a failed logout to the reloaded page. */
const FAILURE_ITEM = `kvctl-logout ${location.pathname}`;

/**
 * Shows the user in `slot`, and the login form in place of `content` whenever a login is needed.
 * @param {HTMLElement} slot
 * @param {HTMLElement} content
 */
export function mountAccount(slot, content) {
  const account = el("div", { class: "account" });
  slot.append(account);
  /** @type {string | null} The user whose data the page may contain. */
  let userName = null;
  /** @type {HTMLElement | null} */
  let form = null;

  async function showUser() {
    // The view reports the cause of a failure, such as a missing leader.
    const user = await readUser().catch(() => null);
    if (!user) return void setTimeout(showUser, RETRY_MS);
    userName = user.name;
    const name = el("bdi", { class: "account-name", title: user.name }, user.name);
    const button = hasToken()
      ? el("button", { class: "quiet", onclick: leave }, "Log out")
      : el("button", { class: "quiet", onclick: () => showForm(SWITCH, true) }, "Log in");
    account.replaceChildren(...(user.auth ? [name, button] : []));
  }

  /**
   * @param {string} reason
   * @param {boolean} isOptional
   */
  function showForm(reason, isOptional) {
    const focused = document.activeElement;
    const close = () => {
      form?.remove();
      content.hidden = account.hidden = false;
      if (focused instanceof HTMLElement) focused.focus();
    };
    /** @param {string} name */
    const onLogin = (name) => {
      if (userName !== null && name !== userName) return startOver();
      userName = name;
      close();
      resumeRequests();
      showUser();
    };
    form?.remove();
    form = loginForm(reason, userName ?? "", onLogin, isOptional ? close : null);
    content.hidden = account.hidden = true;
    content.before(form);
    form.querySelectorAll("input")[userName === null || isOptional ? 0 : 1]?.focus();
  }

  apiEvents.addEventListener("login-needed", (event) => {
    const hadToken = event instanceof CustomEvent && event.detail;
    showForm(hadToken ? ENDED : REQUIRED, false);
  });
  showUser();

  const failure = storage()?.getItem(FAILURE_ITEM);
  storage()?.removeItem(FAILURE_ITEM);
  if (failure) {
    const text = `This page has discarded your token, but it may stay valid until it expires: ${
      failure}.`;
    const notice = el("p", { class: "notice warn", role: "alert" }, text);
    content.before(notice);
    apiEvents.addEventListener("login", () => notice.remove(), { once: true });
  }
}

async function leave() {
  if (hasUnsavedWork() && !confirm("Log out, and discard your unsaved edits?")) return;
  document.body.hidden = true;
  await logOut().catch((error) => storage()?.setItem(FAILURE_ITEM, error.message));
  startOver();
}

function startOver() {
  // The user has been warned, and a cancelled reload would leave an empty page.
  edits.clear();
  // The hash can name the previous user's keys.
  history.replaceState(null, "", location.hash.split("?")[0] || location.pathname);
  document.body.replaceChildren();
  location.reload();
}

/**
 * @param {string} reason
 * @param {string} lastName
 * @param {(name: string) => void} onLogin
 * @param {(() => void) | null} onCancel
 */
function loginForm(reason, lastName, onLogin, onCancel) {
  const name = el("input", {
    value: lastName, required: true, autocomplete: "username", autocapitalize: "none",
    spellcheck: "false",
  });
  const password = el("input", {
    type: "password", required: true, autocomplete: "current-password",
  });
  const problem = el("p", { class: "notice danger", role: "alert", hidden: true });
  const submit = el("button", { class: "primary" }, "Log in");

  /** @param {SubmitEvent} event */
  async function onsubmit(event) {
    event.preventDefault();
    const user = name.value;
    submit.disabled = problem.hidden = true;
    try {
      await logIn(user, password.value);
      onLogin(user);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      if (error.message === "authentication is not enabled") return location.reload();
      problem.textContent = error.message.startsWith("authentication failed")
        ? "The user name or the password is wrong."
        : `The login failed: ${error.message}. Try again.`;
      problem.hidden = false;
      password.focus();
    } finally {
      password.value = "";
      submit.disabled = false;
    }
  }

  return el("main", { class: "login" },
    el("form", { class: "card card-body stack", "aria-label": "Log in", onsubmit },
      el("h1", {}, "Log in"),
      el("p", { class: "muted" }, reason),
      hasUnsavedWork() && lastName !== "" &&
        el("p", { class: "notice warn" }, "A login as another user discards your unsaved edits."),
      !isSecureContext &&
        el("p", { class: "notice warn" }, "Without TLS, the password is sent unencrypted."),
      el("label", { class: "field" }, "User name", name),
      el("label", { class: "field" }, "Password", password),
      problem,
      submit,
      onCancel && el("button", { type: "button", onclick: onCancel }, "Cancel")));
}

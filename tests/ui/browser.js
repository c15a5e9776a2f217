// Opens pages in headless Chromium, and records everything that a page must never do.

import { chromium } from "playwright-core";

import { TIMEOUT_MS } from "./servers.js";

/**
 * Even when headless, Chromium renders the popups of its address bar for each new context, which
 * takes more than a second of CPU time. The list replaces Playwright's, so it repeats the features
 * that delay input or use the network.
 */
const DISABLED_FEATURES = [
  "WebUIOmniboxPopup", "WebUIOmniboxAimPopup",
  "AimEnabled", "AvoidUnnecessaryBeforeUnloadCheckSync", "DestroyProfileOnBrowserClose",
  "HttpsUpgrades", "LensOverlay", "MediaRouter", "NetworkTimeServiceQuerying", "OptimizationHints",
  "PaintHolding", "PreconnectToSearch",
];

export function launchBrowser() {
  const executablePath = process.env.CHROMIUM_BIN ?? "/usr/bin/chromium";
  return chromium.launch({ executablePath, args: [`--disable-features=${DISABLED_FEATURES}`] });
}

/**
 * Opens `url` in a new browser context with Playwright's `options`. `problems` collects uncaught
 * exceptions, console errors, CSP violations, unexpected dialogs and requests to other origins.
 */
export async function openWatchedPage(browser, url, options = {}) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options });
  context.setDefaultTimeout(TIMEOUT_MS);
  await context.addInitScript(() => {
    document.addEventListener("securitypolicyviolation", (event) => {
      console.error(`CSP violation: ${event.violatedDirective} ${event.blockedURI}`);
    });
  });
  const [page, problems] = [await context.newPage(), []];
  page.on("pageerror", (error) => problems.push(`exception: ${error.stack}`));
  page.on("console", (message) => {
    if (message.type() !== "error" || isFailedApiRequest(message)) return;
    problems.push(`console: ${message.text()} (${message.location().url})`);
  });
  page.on("dialog", (dialog) => {
    // Another listener means that the test expects the dialog.
    if (page.listenerCount("dialog") > 1) return;
    problems.push(`dialog: ${dialog.type()} ${dialog.message()}`);
    dialog.dismiss().catch(() => {});
  });
  context.on("request", (request) => {
    const isForeign = new URL(request.url()).origin !== new URL(url).origin;
    if (isForeign) problems.push(`request to another origin: ${request.url()}`);
  });
  // Chromium starts to intercept requests only some time after the first `route` call has returned,
  // so a test could miss its request. A permanent route keeps the interception enabled.
  await page.route("**/never-requested", (route) => route.abort());
  await page.goto(url);
  return { page, problems };
}

/** Chromium logs each failed request, although the page expects and handles those of the API. */
function isFailedApiRequest(message) {
  const isApi = /(?<!\/ui)\/(v1|v3|demo)\//.test(message.location().url);
  return isApi && message.text().startsWith("Failed to load resource");
}

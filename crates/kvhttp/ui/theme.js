// The switch between the light and the dark theme. The page follows the system unless the user has
// chosen the other theme; switching back follows the system again.

import { el, icon, setAttributes } from "./dom.js";

const THEME_ITEM = "kvctl-theme";
const MOON = "M13.5 9.6A5.8 5.8 0 0 1 6.4 2.5a5.8 5.8 0 1 0 7.1 7.1z";

/** Applies the remembered theme, and returns the button that changes it. */
export function themeSwitch() {
  const systemIsDark = matchMedia("(prefers-color-scheme: dark)");
  const systemTheme = () => (systemIsDark.matches ? "dark" : "light");
  const attributes = { type: "button", class: "quiet theme", title: "Dark mode" };
  const button = el("button", { ...attributes, "aria-label": "Dark mode" }, icon(MOON));
  let chosen = recall();
  const isDark = () => (chosen ?? systemTheme()) === "dark";
  const apply = () => {
    setAttributes(document.documentElement, { "data-theme": chosen });
    setAttributes(button, { "aria-pressed": String(isDark()) });
  };
  button.addEventListener("click", () => {
    const theme = isDark() ? "light" : "dark";
    chosen = theme === systemTheme() ? null : theme;
    remember(chosen);
    apply();
  });
  systemIsDark.addEventListener("change", apply);
  apply();
  return button;
}

function recall() {
  try {
    return localStorage.getItem(THEME_ITEM);
  } catch {
    return null;
  }
}

/** @param {string | null} theme */
function remember(theme) {
  try {
    if (theme === null) localStorage.removeItem(THEME_ITEM);
    else localStorage.setItem(THEME_ITEM, theme);
  } catch {
    // The browser blocks site data, so the choice lasts until the page is reloaded.
  }
}

// The rules for the web UI and its tests. Paths are relative to the root of the repository.

import js from "@eslint/js";
import globals from "globals";

const MARKUP_SINKS = ["innerHTML", "outerHTML", "insertAdjacentHTML", "setHTMLUnsafe", "srcdoc"];

export default [
  js.configs.recommended,
  {
    linterOptions: { reportUnusedDisableDirectives: "error" },
    rules: {
      eqeqeq: "error",
      "max-len": ["error", { code: 100 }],
      "max-lines": ["error", { max: 600 }],
      "max-lines-per-function": ["error", { max: 70 }],
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  {
    files: ["crates/kvhttp/ui/**"],
    languageOptions: { globals: globals.browser },
    rules: {
      "no-console": "error",
      "no-restricted-properties": [
        "error",
        ...MARKUP_SINKS.map((property) => ({ property, message: "Use el() from dom.js." })),
      ],
    },
  },
  {
    // Functions that are passed to `page.evaluate` run in the browser.
    files: ["tests/ui/**"],
    languageOptions: { globals: { ...globals.node, ...globals.browser } },
  },
];

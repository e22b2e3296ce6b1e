import eslint from "@eslint/js";
import { defineConfig } from "eslint/config";
import globals from "globals";

// The patterns are relative to the repository's root, where `npm run lint` runs ESLint.
export default defineConfig(
  eslint.configs.recommended,
  { files: ["console/static/*.js"], languageOptions: { globals: globals.browser } },
  { files: ["integration/console/*.js"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
);

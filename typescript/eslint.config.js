import eslint from "@eslint/js";
import { defineConfig, globalIgnores } from "eslint/config";
import tseslint from "typescript-eslint";

// These files were written before the package had a linter. Every other file is checked: do not add to this list.
const unchecked = [
  "src/beats.ts",
  "src/client.ts",
  "src/errors.ts",
  "src/execution.ts",
  "src/index.ts",
  "src/node.ts",
  "src/outcome.ts",
  "src/retry.ts",
  "src/schedule.ts",
  "src/time.ts",
  "src/v1.ts",
  "src/web.ts",
  "src/worker.ts",
  "test/beats.test.ts",
  "test/client.test.ts",
  "test/worker.test.ts",
];

export default defineConfig(globalIgnores(["dist", "src/gen", ...unchecked]), eslint.configs.recommended, {
  files: ["**/*.ts"],
  extends: [tseslint.configs.recommendedTypeChecked],
  languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
  rules: {
    // The test runner awaits the promise that test() returns.
    "@typescript-eslint/no-floating-promises": [
      "error",
      { allowForKnownSafeCalls: [{ from: "package", package: "node:test", name: "test" }] },
    ],
  },
});

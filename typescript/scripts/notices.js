// Collects the licences of the packages that the bundles contain.
import { globSync, readFileSync } from "node:fs";

const read = (path) => readFileSync(path, "utf8");

/** Returns the text of THIRD_PARTY_NOTICES for the installed packages with these names. */
export function thirdPartyNotices(names) {
  const introduction = "This package contains code of the following packages. The text of the Apache License 2.0 is in the file LICENSE.";
  return `${[introduction, ...names.map(noticeOf)].join(`\n\n${"-".repeat(80)}\n`)}\n`;
}

/** These packages have no licence files, so the notices come from the comments at the top of their modules. */
function noticeOf(name) {
  const directory = `node_modules/${name}`;
  const { version, license } = JSON.parse(read(`${directory}/package.json`));
  const modules = globSync("dist/esm/**/*.js", { cwd: directory }).sort();
  const headers = new Set(modules.flatMap((file) => read(`${directory}/${file}`).match(/^\/\/ Copyright.*(\n\/\/.*)*/m)?.[0] ?? []));
  if (headers.size === 0) {
    throw new Error(`found no copyright notice in ${directory}; update scripts/notices.js`);
  }
  return [`${name} ${version}: ${license}`, ...headers].join("\n\n").replace(/^\/\/ ?/gm, "");
}

// Builds the package from a checkout, with nothing but Node.js and npm. npm runs it for `npm pack`, and when another project installs
// this directory. In neither case does npm install the build tools first.
import { execFileSync } from "node:child_process";
import { copyFileSync, existsSync, readFileSync, writeFileSync } from "node:fs";
import process from "node:process";
import { thirdPartyNotices } from "./notices.js";

// The outer command's settings arrive in the environment, and these would send the tools elsewhere or leave them out.
const installHere = ["--prefix=.", "--global=false", "--dry-run=false", "--include=dev", "--include=optional"];

/** Runs npm. The output goes to standard error, because `npm pack` prints its result on standard output. */
function npm(...args) {
  execFileSync(process.execPath, [process.env.npm_execpath, ...args], { stdio: ["ignore", 2, 2] });
}

const { dependencies, devDependencies } = JSON.parse(readFileSync("package.json", "utf8"));
if (!Object.keys({ ...dependencies, ...devDependencies }).every((name) => existsSync(`node_modules/${name}`))) {
  npm("ci", "--ignore-scripts", ...installHere);
}
npm("run", "generate", ...installHere);
npm("run", "build", ...installHere, "--", "--project", "tsconfig.package.json");
copyFileSync("../LICENSE", "LICENSE");
writeFileSync("THIRD_PARTY_NOTICES", thirdPartyNotices(Object.keys(dependencies)));

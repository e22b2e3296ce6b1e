// The console works without this script. It adds live refresh, form previews, the theme switch and keyboard shortcuts.

const REFRESH_MS = 5000;
const PREVIEW_DELAY_MS = 250;
const TIMEOUT_MS = 35000;
const root = document.documentElement;

/**
 * Stores a preference where the server can read it. The cookie applies to the console's directory, under any prefix.
 * @param {string} name
 * @param {string} value
 */
function setPreference(name, value) {
  document.cookie = `carillon_${name}=${encodeURIComponent(value)}; Max-Age=31536000; SameSite=Lax`;
}

/**
 * Fetches HTML from the console. It throws an error with a message for the user if that fails.
 * @param {string} address
 * @param {RequestInit} [options]
 * @returns {Promise<Document>}
 */
async function load(address, options) {
  const headers = { "Carillon-Refresh": "1" };
  const response = await fetch(address, { headers, signal: AbortSignal.timeout(TIMEOUT_MS), ...options }).catch(() => {
    throw new Error("The server cannot be reached.");
  });
  if (response.redirected && new URL(response.url).pathname.endsWith("/sign-in")) {
    throw new Error("Your session has ended. Reload the page to sign in.");
  }
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (!response.ok) {
    throw new Error(page.querySelector(".dialog p")?.textContent ?? `The server responded with status ${response.status}.`);
  }
  return page;
}

/**
 * Reports whether replacing an element would interrupt the user.
 * @param {Element} element
 * @returns {boolean}
 */
function isInUse(element) {
  const selection = getSelection();
  return (
    element.querySelector(":focus-visible, details[open], :is(input, select, textarea):focus, :active") !== null ||
    (selection !== null && !selection.isCollapsed && selection.containsNode(element, true))
  );
}

/** Replaces the page's live elements with their current versions. */
async function refresh() {
  const warning = /** @type {HTMLElement} */ (document.getElementById("stale"));
  try {
    const page = await load(location.href);
    for (const element of document.querySelectorAll("[data-live]")) {
      const current = page.getElementById(element.id);
      if (current && !isInUse(element)) {
        const offsets = Array.from(element.querySelectorAll(".scroll, .log"), (box) => ({ left: box.scrollLeft, top: box.scrollTop }));
        for (const placeholder of current.querySelectorAll("[data-withheld]")) {
          const shown = document.getElementById(placeholder.id);
          if (shown) placeholder.replaceWith(shown);
        }
        element.replaceWith(current);
        current.querySelectorAll(".scroll, .log").forEach((box, i) => box.scrollTo(offsets[i]));
      }
    }
    warning.hidden = true;
  } catch (error) {
    warning.textContent = `This page is out of date. ${/** @type {Error} */ (error).message}`;
    warning.hidden = false;
  }
}

/** Refreshes the page while its tab is visible, unless the user has paused that. */
async function keepLive() {
  const button = document.getElementById("live");
  if (!button || !document.querySelector("[data-live]")) return;
  const isPaused = () => sessionStorage.getItem("carillon-paused") === "true";
  const showState = () => (button.ariaPressed = String(!isPaused()));
  button.addEventListener("click", () => {
    sessionStorage.setItem("carillon-paused", String(!isPaused()));
    showState();
  });
  showState();
  button.hidden = false;
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
    if (!document.hidden && !isPaused()) await refresh();
  }
}

/**
 * Keeps a preview up to date while its form is edited.
 * @param {HTMLElement} preview
 */
function followForm(preview) {
  const form = /** @type {HTMLFormElement} */ (preview.closest("form"));
  let edits = 0;
  form.addEventListener("input", () => {
    const edit = ++edits;
    setTimeout(async () => {
      if (edit !== edits) return;
      const body = new URLSearchParams(Array.from(new FormData(form), ([name, value]) => [name, String(value)]));
      const content = await load(preview.dataset.preview ?? "", { method: "POST", body }).then(
        (page) => Array.from(page.body.childNodes),
        (/** @type {Error} */ error) => [`The preview is not available. ${error.message}`],
      );
      if (edit === edits) preview.replaceChildren(...content);
    }, PREVIEW_DELAY_MS);
  });
}

/** Tells the server the browser's time zone. The first page, which was rendered without it, is loaded again. */
function reportZone() {
  const zone = Intl.DateTimeFormat().resolvedOptions().timeZone;
  const isStored = () => document.cookie.split("; ").includes(`carillon_zone=${encodeURIComponent(zone)}`);
  if (isStored()) return;
  setPreference("zone", zone);
  if (isStored() && root.dataset.zone !== zone && root.hasAttribute("data-reloadable")) location.reload();
}

function offerThemes() {
  const button = document.getElementById("theme");
  if (!button) return;
  const systemIsDark = matchMedia("(prefers-color-scheme: dark)");
  const other = () => ((root.dataset.theme ?? (systemIsDark.matches ? "dark" : "light")) === "dark" ? "light" : "dark");
  const showLabel = () => (button.textContent = other() === "dark" ? "Dark theme" : "Light theme");
  button.addEventListener("click", () => {
    root.dataset.theme = other();
    setPreference("theme", root.dataset.theme);
    showLabel();
  });
  systemIsDark.addEventListener("change", showLabel);
  showLabel();
  button.hidden = false;
}

/** Scrolls the menu, which is one row on a narrow screen, to the current page. */
function revealCurrentPage() {
  const entry = /** @type {HTMLElement | null} */ (document.querySelector(".menu [aria-current]"));
  entry?.closest(".menu")?.scrollTo({ left: entry.offsetLeft - innerWidth / 2 });
}

document.addEventListener("keydown", (event) => {
  const target = /** @type {Element} */ (event.target);
  if (event.key === "/" && !event.ctrlKey && !event.metaKey && !target.closest("input, select, textarea")) {
    event.preventDefault();
    document.getElementById("search")?.focus();
  } else if (event.key === "Escape") {
    for (const popover of document.querySelectorAll(".popover[open]")) {
      popover.removeAttribute("open");
      popover.querySelector("summary")?.focus();
    }
  }
});

document.addEventListener("click", (event) => {
  for (const popover of document.querySelectorAll(".popover[open]")) {
    if (!popover.contains(/** @type {Node} */ (event.target))) popover.removeAttribute("open");
  }
});

document.addEventListener("change", (event) => {
  const control = /** @type {HTMLInputElement} */ (event.target);
  if (control.matches("[data-submit]")) control.form?.requestSubmit();
});

// The second click of a double click would discard the response to the first, which may hold the only copy of a new token's secret.
document.addEventListener("click", (event) => {
  if (event.detail > 1 && /** @type {Element} */ (event.target).closest("form[method=post] button")) event.preventDefault();
});

reportZone();
offerThemes();
revealCurrentPage();
/** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll("[data-preview]")).forEach(followForm);
void keepLive();

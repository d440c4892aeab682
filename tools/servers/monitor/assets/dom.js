// Writes to the page. Any string may be a client's, so text is only ever assigned to `textContent`.
// Elements are reused, which keeps the user's selection and scroll position across updates.

export const $ = (selector, root = document) => root.querySelector(selector);

export function setText(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Gives `parent` one `tag` child for each item, and calls `update(child, item)`. */
export function setChildren(parent, tag, items, update) {
  while (parent.children.length > items.length) parent.lastElementChild.remove();
  items.forEach((item, at) => update(parent.children[at] ?? parent.appendChild(document.createElement(tag)), item));
}

/** Fills `parent` with cells. A cell is a text, or `[text, class names]`. */
export function setCells(parent, tag, cells) {
  setChildren(parent, tag, cells, (element, cell) => {
    const [text, className = ""] = Array.isArray(cell) ? cell : [cell];
    setText(element, text);
    element.className = className;
  });
}

/** Fills the table in `root`. A row is an array of cells. */
export function setRows(root, rows) {
  setChildren($("tbody", root), "tr", rows, (row, cells) => setCells(row, "td", cells));
}

/** Sets a panel's frame. `stale` is why its data is out of date. `empty` is shown instead of its body. */
export function setPanel(panel, { stale, empty, note }) {
  panel.classList.toggle("stale", Boolean(stale));
  setText($(".badge", panel), stale ? `STALE: ${stale}` : "");
  setText($(".empty", panel), empty || "");
  setText($(".note", panel), note || "");
}

/** The value of a colour in console.css, for a canvas. */
export const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`);

/** One rem, in CSS pixels. */
export const rem = () => parseFloat(getComputedStyle(document.documentElement).fontSize);

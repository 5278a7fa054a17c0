// Draws the page's `mermaid` blocks. The library is large, so only a page with a diagram loads it.

/* global document, MutationObserver, mermaid, path_to_root */

(() => {
  const blocks = [...document.querySelectorAll("code.language-mermaid")];
  if (blocks.length === 0) return;
  const diagrams = blocks.map((block) => {
    const figure = Object.assign(document.createElement("figure"), { className: "diagram" });
    block.closest("pre").replaceWith(figure);
    return { figure, source: block.textContent };
  });
  const root = document.documentElement;
  let [theme, drawn] = ["", 0];

  /**
   * Draws the diagrams in the colours of the reader's theme, unless they already have them.
   * @returns {Promise<void>}
   */
  async function draw() {
    const wanted = root.matches(".light, .rust") ? "neutral" : "dark";
    if (wanted === theme) return;
    theme = wanted;
    mermaid.initialize({ startOnLoad: false, theme, sequence: { mirrorActors: false } });
    for (const { figure, source } of diagrams) figure.innerHTML = (await mermaid.render(`diagram-${drawn++}`, source)).svg;
  }

  const library = Object.assign(document.createElement("script"), { src: `${path_to_root}mermaid.js` });
  library.addEventListener("load", () => {
    new MutationObserver(draw).observe(root, { attributeFilter: ["class"] });
    draw();
  });
  document.head.append(library);
})();

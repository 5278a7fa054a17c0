// What a page looks like to somebody who cannot see it well: contrast, names of controls, where the focus is.

/** Texts of the page that stand out too little from what is behind them, as WCAG 2 AA counts: 4.5, large ones 3. */
export const faint = (page) => page.evaluate(() => {
  const channels = (colour) => {
    const [red, green, blue, alpha = 1] = colour.match(/[\d.]+/g).map(Number);
    return { rgb: [red, green, blue], alpha };
  };
  const light = ({ rgb }) => rgb
    .map((value) => value / 255)
    .map((value) => (value <= 0.03928 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4))
    .reduce((sum, value, index) => sum + value * [0.2126, 0.7152, 0.0722][index], 0);
  const behind = (element) => {
    for (let at = element; at; at = at.parentElement) {
      const colour = channels(getComputedStyle(at).backgroundColor);
      if (colour.alpha === 1) return colour;
    }
    return { rgb: [255, 255, 255] };
  };
  const found = [];
  for (const element of document.querySelectorAll("body *")) {
    const own = [...element.childNodes].some((node) => node.nodeType === Node.TEXT_NODE && node.data.trim());
    const shown = element.checkVisibility({ visibilityProperty: true }) && !element.closest(".hidden, option");
    if (!shown || !(own || element.matches("input, select"))) continue;
    const style = getComputedStyle(element);
    const [front, back] = [light(channels(style.color)), light(behind(element))];
    const ratio = (Math.max(front, back) + 0.05) / (Math.min(front, back) + 0.05);
    const size = parseFloat(style.fontSize);
    const large = size >= 24 || (size >= 18.66 && Number(style.fontWeight) >= 700);
    if (ratio < (large ? 3 : 4.5)) found.push(`${element.tagName} "${element.textContent.trim().slice(0, 30)}" ${ratio.toFixed(2)}`);
  }
  return found;
});

/** Controls that a screen reader could not name. */
export const unnamed = (page) => page.evaluate(() =>
  [...document.querySelectorAll("input, select, button, [tabindex]")]
    .filter((control) => !(control.labels?.length || control.innerText?.trim() || control.ariaLabel))
    .map((control) => control.outerHTML.slice(0, 80)),
);

/** Presses Tab until the focus is on what the selector names, and it can be seen there; throws after too many. */
export async function tabTo(page, selector) {
  for (let pressed = 0; pressed < 60; pressed += 1) {
    await page.keyboard.press("Tab");
    const seen = await page.evaluate((wanted) => {
      const focus = document.activeElement;
      if (!focus?.matches(wanted)) return undefined;
      const { outlineStyle, outlineWidth } = getComputedStyle(focus);
      return outlineStyle !== "none" && parseFloat(outlineWidth) >= 2;
    }, selector);
    if (seen === false) throw new Error(`${selector} has the focus and does not show it`);
    if (seen) return;
  }
  throw new Error(`Tab does not reach ${selector}`);
}

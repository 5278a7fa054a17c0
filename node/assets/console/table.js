// A table whose rows are replaced at each refresh, and whose order the user chooses.

import { byId, element, update } from "./dom.js";

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {string} [hint]
 * @property {boolean} [isText] Text is aligned left and first sorted upwards, unlike numbers.
 * @property {(row: Row) => Node | string} cell
 * @property {(row: Row) => number | string} [key] Makes the column sortable.
 */

/** @template Row */
export class Table {
  #columns;
  #headers;
  #body = element("tbody");
  #empty = element("p", "empty");
  /** @type {Row[]} */
  #rows = [];
  /** @type {Column<Row> | undefined} */
  #sorted;
  #ascending = false;

  /**
   * @param {string} id The element that receives the table.
   * @param {Column<Row>[]} columns
   */
  constructor(id, columns) {
    this.#columns = columns;
    this.#headers = columns.map((column) => {
      const header = element("th", column.isText ? "text" : "", column.key ? element("button", "", column.title) : column.title);
      if (column.key) header.addEventListener("click", () => this.#sortBy(column));
      return Object.assign(header, { scope: "col", title: column.hint ?? "" });
    });
    byId(id).append(element("table", "", element("thead", "", element("tr", "", ...this.#headers)), this.#body), this.#empty);
  }

  /**
   * @param {Row[]} rows In the order that applies until the user chooses one.
   * @param {string} whenEmpty
   */
  show(rows, whenEmpty = "") {
    this.#rows = rows;
    Object.assign(this.#empty, { textContent: whenEmpty, hidden: rows.length > 0 });
    this.#render();
  }

  /** @param {Column<Row>} column */
  #sortBy(column) {
    this.#ascending = column === this.#sorted ? !this.#ascending : Boolean(column.isText);
    this.#sorted = column;
    for (const header of this.#headers) header.ariaSort = null;
    this.#headers[this.#columns.indexOf(column)].ariaSort = this.#ascending ? "ascending" : "descending";
    this.#render();
  }

  #render() {
    const [key, sign] = [this.#sorted?.key, this.#ascending ? 1 : -1];
    const rows = key ? this.#rows.toSorted((a, b) => sign * (Number(key(a) > key(b)) - Number(key(a) < key(b)))) : this.#rows;
    /** @param {Row} row */
    const cells = (row) => this.#columns.map(({ isText, cell }) => element("td", isText ? "text" : "", cell(row)));
    update(this.#body, rows.map((row) => element("tr", "", ...cells(row))));
  }
}

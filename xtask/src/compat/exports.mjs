// Prints the exports of the npm packages in the given folders, in the text form of `surface.rs`: each entry point with
// its conditions, and each exported name with its public members or, for a union of strings, its values.

import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { basename, join } from "node:path";

const ts = createRequire(new URL("../../../client/", import.meta.url))("@typescript/typescript6");
// Other packages are not resolved, so that the result does not depend on what is installed.
const OPTIONS = { module: ts.ModuleKind.NodeNext, target: ts.ScriptTarget.ES2022, types: [], noResolve: true };

function members(checker, symbol, sources) {
  if (!(symbol.flags & ts.SymbolFlags.Type)) return [];
  const type = checker.getDeclaredTypeOfSymbol(symbol);
  const isPublic = (declaration) =>
    sources.includes(declaration.getSourceFile().fileName) &&
    !(ts.getCombinedModifierFlags(declaration) & ts.ModifierFlags.Private) &&
    !declaration.name?.getText().startsWith("#");
  return (type.isUnion() ? type.types : [type]).flatMap((part) => {
    if (part.isStringLiteral()) return [JSON.stringify(part.value)];
    const properties = checker.getPropertiesOfType(part).filter(({ declarations }) => declarations?.some(isPublic));
    // The name of a well-known symbol ends with a number that changes between compilations.
    return properties.map(({ name }) => name.replace(/@\d+$/, ""));
  });
}

for (const folder of process.argv.slice(2)) {
  const manifest = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"));
  const sources = ts.sys.readDirectory(join(folder, "src"), [".ts"]);
  const program = ts.createProgram(sources, OPTIONS);
  const checker = program.getTypeChecker();
  for (const [entry, conditions] of Object.entries(manifest.exports)) {
    const subject = `npm ${join(manifest.name, entry)}`;
    console.log(`${subject}: ${Object.keys(conditions).join(" ")}`);
    const source = program.getSourceFile(join(folder, "src", `${basename(conditions.default, ".js")}.ts`));
    for (const exported of checker.getExportsOfModule(checker.getSymbolAtLocation(source))) {
      const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
      const value = symbol.flags & ts.SymbolFlags.Value ? ["(value)"] : [];
      console.log(`${subject} ${exported.name}: ${[...value, ...members(checker, symbol, sources)].join(" ")}`);
    }
  }
}

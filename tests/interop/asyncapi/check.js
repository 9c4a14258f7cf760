// Prints the diagnostics of the official AsyncAPI parser for a file, as JSON.
const { readFileSync } = require("node:fs");
const { Parser } = require("@asyncapi/parser");

new Parser()
  .parse(readFileSync(process.argv[2], "utf8"))
  .then(({ diagnostics }) => console.log(JSON.stringify(diagnostics)));

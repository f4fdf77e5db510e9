// `cargo xtask check` lints every JavaScript file except those below, which are older than the lint.

const globals = (...names) => Object.fromEntries(names.map((name) => [name, "readonly"]));

module.exports = [
  {
    ignores: [
      "**/target/",
      "engine/tools/admin/src/ui/page/api.js",
      "engine/tools/admin/src/ui/page/chart.js",
      "engine/tools/admin/src/ui/page/cluster.js",
      "engine/tools/admin/src/ui/page/dom.js",
      "engine/tools/admin/src/ui/page/format.js",
      "engine/tools/admin/src/ui/page/groups.js",
      "engine/tools/admin/src/ui/page/main.js",
      "engine/tools/admin/src/ui/page/quotas.js",
      "engine/tools/admin/src/ui/page/records.js",
      "engine/tools/admin/src/ui/page/topics.js",
      "engine/tools/admin/src/ui/page/widgets.js",
      "engine/testing/system/compat/kafkajs_client.js",
      "engine/testing/system/compat/platformatic_client.mjs",
      "engine/testing/system/compat/programs_kafkajs.js",
    ],
  },
  require("@eslint/js").configs.recommended,
  { files: ["**/*.cjs"], languageOptions: { globals: globals("console", "process") } },
  {
    files: ["engine/tools/admin/src/ui/page/*.js"],
    languageOptions: { globals: globals("document", "history", "location", "setTimeout") },
  },
];

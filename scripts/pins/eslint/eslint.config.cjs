// `cargo xtask check` lints every JavaScript file except those below, which are older than the lint.

const globals = (...names) => Object.fromEntries(names.map((name) => [name, "readonly"]));

module.exports = [
  {
    ignores: [
      "**/target/",
      "engine/admin/src/ui/page/api.js",
      "engine/admin/src/ui/page/chart.js",
      "engine/admin/src/ui/page/cluster.js",
      "engine/admin/src/ui/page/dom.js",
      "engine/admin/src/ui/page/format.js",
      "engine/admin/src/ui/page/groups.js",
      "engine/admin/src/ui/page/main.js",
      "engine/admin/src/ui/page/quotas.js",
      "engine/admin/src/ui/page/records.js",
      "engine/admin/src/ui/page/topics.js",
      "engine/admin/src/ui/page/widgets.js",
      "engine/testing/system/compat/kafkajs_client.js",
      "engine/testing/system/compat/platformatic_client.mjs",
      "engine/testing/system/compat/programs_kafkajs.js",
    ],
  },
  require("@eslint/js").configs.recommended,
  { files: ["**/*.cjs"], languageOptions: { globals: globals("console", "process") } },
];

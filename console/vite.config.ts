import { defineConfig, type Plugin } from "vite";

const LICENSES = "licenses.md";

/** Moves the licenses of the bundled packages into the script, so that every copy of the server includes them. */
const embedLicenses: Plugin = {
  name: "embed-licenses",
  generateBundle: {
    order: "post",
    handler(_, bundle) {
      const { "console.js": script, [LICENSES]: licenses } = bundle;
      if (script?.type !== "chunk" || licenses?.type !== "asset") this.error("the script or its licenses are missing");
      script.code += `\n/*!\n${String(licenses.source).replaceAll("\r", "").replaceAll("*/", "* /")}*/\n`;
      delete bundle[LICENSES];
    },
  },
};

export default defineConfig({
  plugins: [embedLicenses],
  build: {
    outDir: "../crates/http/assets",
    emptyOutDir: false,
    // The content security policy forbids data: URLs.
    assetsInlineLimit: 0,
    modulePreload: false,
    license: { fileName: LICENSES },
    // The server embeds the files by name.
    rolldownOptions: { output: { entryFileNames: "console.js", assetFileNames: "console[extname]" } },
  },
  server: {
    // The server requires the Host header to match the origin.
    proxy: { "/api": { target: process.env.DWELL_API_URL ?? "http://127.0.0.1:7604", changeOrigin: false } },
  },
});

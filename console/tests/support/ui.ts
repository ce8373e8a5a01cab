import { AxeBuilder } from "@axe-core/playwright";
import { expect, type Page } from "@playwright/test";

/** Locators and steps that the tests share. */
export class ConsoleUi {
  constructor(private readonly page: Page) {}

  get dialog() {
    return this.page.getByRole("dialog");
  }

  get chart() {
    return this.page.getByRole("slider");
  }

  get heading() {
    return this.page.getByRole("heading", { level: 1 });
  }

  button(name: string) {
    return this.page.getByRole("button", { name, exact: true });
  }

  link(name: string) {
    return this.page.getByRole("link", { name, exact: true });
  }

  field(label: string) {
    return this.page.getByLabel(label, { exact: true }).and(this.page.locator("input, select, textarea"));
  }

  card(name: string) {
    return this.page.getByRole("region", { name, exact: true });
  }

  row(text: string) {
    return this.page.getByRole("row").filter({ hasText: text });
  }

  /** Returns the value that follows a label in a description list. */
  value(label: string) {
    return this.page.locator(`dt:text-is("${label}") + dd`);
  }

  async fill(fields: Record<string, string>) {
    for (const [label, value] of Object.entries(fields)) await this.field(label).fill(value);
  }

  /** Expands every section of the dialog. */
  async expand() {
    await expect(this.dialog).toBeVisible();
    const closed = this.dialog.locator("details:not([open]) > summary");
    while (await closed.count()) await closed.first().click();
  }

  async submit() {
    await this.dialog.locator("[type=submit]").click();
  }

  /** Opens a dialog with a button, fills it in, and waits for its action to complete. */
  async act(button: string, fields: Record<string, string> = {}) {
    await this.button(button).click();
    await this.fill(fields);
    await this.submit();
    await expect(this.dialog).toBeHidden();
  }

  async expectText(text: string) {
    await expect(this.page.locator("body")).toContainText(text);
  }

  async loaded() {
    await this.page.waitForFunction(() => document.querySelector("h1") && !document.querySelector(".loading"));
  }

  /** Runs axe in both themes. Only colors differ between them. */
  async expectAccessible() {
    await this.loaded();
    for (const colorScheme of ["light", "dark"] as const) {
      await this.page.emulateMedia({ colorScheme });
      await expect(this.page.locator("html")).toHaveAttribute("data-theme", colorScheme);
      // The default mode opens a second page to merge the results of frames, and the console has none.
      const axe = new AxeBuilder({ page: this.page }).setLegacyMode().options({ resultTypes: ["violations"] });
      if (colorScheme === "dark") axe.withRules(["color-contrast", "link-in-text-block"]);
      const { violations } = await axe.analyze();
      const findings = violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`));
      expect.soft(findings, `${this.page.url()} in the ${colorScheme} theme`).toEqual([]);
    }
  }
}

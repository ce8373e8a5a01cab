const TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g;
/** The depth beyond which indentation stops growing, which keeps the output linear in the size of the input. */
const DEPTH_MAX = 20;

export function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Indents valid JSON. Changes only whitespace, because parsing would round numbers and reorder keys. */
export function indentJson(text: string): string {
  let depth = 0;
  const newline = () => `\n${"  ".repeat(Math.min(depth, DEPTH_MAX))}`;
  return text.replace(TOKEN, (token) => {
    switch (token) {
      case "{":
      case "[":
        depth++;
        return token + newline();
      case "}":
      case "]":
        depth--;
        return newline() + token;
      case ",":
        return token + newline();
      case ":":
        return ": ";
      default:
        return token.trim();
    }
  });
}

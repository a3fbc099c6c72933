// Each line is an `exec` of its own, which the managers admit and audit. What it changes in its shell
// comes back after its output, as a script that the next line's shell runs first.

/** The script travels in an argument, and a command has at most 64 KiB. */
const STATE_BYTES_MAX = 32768;

/** The declarations that only `first` has, without the shell's own. @param {string} first @param {string} second */
const onlyIn = (first, second) => String.raw`printf '%s\n' "${first}" "${second}" "${second}" | command sort | command uniq -u |
  command grep -E '^declare ' | command grep -Ev '^declare [^ ]+ (_|__base|__save|PWD|OLDPWD|PIPESTATUS|BASH[A-Z_]*|SHELLOPTS)(=|$)'`;

/** Prints how the variables differ from the task's, and then the functions, aliases and directories. */
const SAVE = String.raw`__now=$(declare -p)
  ${onlyIn("$__base", "$__now")} | command sed -E 's/^declare [^ ]+ ([^=]*).*/unset \1/'
  ${onlyIn("$__now", "$__base")}
  declare -f; alias; printf 'umask %s\ncd -- %q || exit\nOLDPWD=%q\n' "$(umask)" "$PWD" "$OLDPWD"`;

/** @param {string} text */
const quoted = (text) => `'${text.replaceAll("'", String.raw`'\''`)}'`;

export class Shell {
  /** Empty until a line has run. */
  directory = "";
  code = 0;
  #state = "";
  /** Encloses the directory and the state. Programs do not know it. */
  #mark = "";
  /** The beginning of a mark, or all that followed the first one. */
  #held = "";

  /** The arguments that run `line`. @param {string} line */
  begin(line) {
    [this.#mark, this.#held] = [`\uf8ff${crypto.getRandomValues(new Uint32Array(3)).join("-")};`, ""];
    // In two parts, so that `trap` can print this.
    const format = `'${this.#mark[0]}''${this.#mark.slice(1)}%s'`;
    const report = `{ set +eux; } 2>/dev/null; printf ${format} "$PWD" "$(eval "$__save")" "" >&9`;
    const prelude = `set --; exec 9>&1; shopt -s expand_aliases; __base=$(declare -p); __save=${quoted(SAVE)}
      trap ${quoted(report)} EXIT\n${this.#state}\n(exit ${this.code})`;
    // An alias applies only from the next line on, which errors then call line 2.
    const separator = /^alias /m.test(this.#state) ? "\n" : "; ";
    return ["sh", "-c", `eval "$1"${separator}${line}`, "sh", prelude];
  }

  /** The part of the next output that the line itself wrote. @param {string} output */
  filter(output) {
    const text = this.#held + output;
    const last = text.lastIndexOf(this.#mark[0]);
    let at = text.indexOf(this.#mark);
    if (at < 0) at = last >= 0 && this.#mark.startsWith(text.slice(last)) ? last : text.length;
    this.#held = text.slice(at, at + 2 * STATE_BYTES_MAX);
    return text.slice(0, at);
  }

  /**
   * Takes over the line's state. A line that was killed or has a syntax error reports none.
   * @param {number} code
   * @returns {{rest: string, isTooLarge: boolean}}
   */
  end(code) {
    this.code = code;
    const [rest, directory, state, after] = this.#held.split(this.#mark);
    const isTooLarge = state !== undefined && new Blob([state]).size > STATE_BYTES_MAX;
    // The node's terminal has turned each line feed into two characters.
    if (after !== undefined && !isTooLarge) [this.directory, this.#state] = [directory, state.replaceAll("\r\n", "\n")];
    return { rest: rest + (after ?? ""), isTooLarge };
  }
}

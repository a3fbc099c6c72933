//! The arguments of `concurrently`, `npm-run-all` and `nodemon --exec`, which start other command lines.

use super::is_among;

/// The options of `concurrently` that have a value.
const WITH_VALUE: &str = "-c --prefix-colors -n --names -p --prefix -s --success -l --prefix-length -t \
    --timestamp-format -m --max-processes --restart-tries --restart-after --hide --kill-signal --ks \
    --kill-timeout --name-separator --default-input-target --teardown";

/// Each command line, and whether it runs beside the others until the end. `scripts` are those of package.json.
pub(super) fn lines(
    program: &str,
    words: &[&str],
    scripts: &[&str],
) -> Option<Vec<(String, bool)>> {
    if let [.., "--exec" | "-x", line] = words
        && (program == "nodemon" && line.contains(' '))
    {
        return Some(vec![((*line).to_owned(), false)]);
    }
    let is_concurrently = is_among("concurrently conc", program);
    (is_concurrently || is_among("npm-run-all run-p run-s", program)).then_some(())?;
    let is_serial = words.windows(2).any(|it| matches!(it, ["-m" | "--max-processes", "1"]));
    let mut is_parallel = (is_concurrently && !is_serial) || program == "run-p";
    let (mut all, mut words) = (Vec::<(String, bool)>::new(), words.iter().copied());
    while let Some(word) = words.next() {
        let short = word.split_once(':').filter(|it| is_among("npm pnpm yarn", it.0));
        if (is_concurrently && is_among(WITH_VALUE, word)) || word == "--max-parallel" {
            words.next();
        } else if is_among("-p --parallel -s --serial --sequential", word) {
            // A group waits for the earlier ones.
            all.iter_mut().for_each(|it| it.1 = false);
            is_parallel = word.contains("-p");
        } else if let Some(script) = short.map(|it| it.1).or((!is_concurrently).then_some(word)) {
            let pattern = glob::Pattern::new(script).ok().filter(|_| script.contains('*'));
            let names = match pattern {
                _ if word.starts_with('-') => Vec::new(),
                Some(pattern) => scripts.iter().copied().filter(|it| pattern.matches(it)).collect(),
                None => vec![script],
            };
            all.extend(names.into_iter().map(|name| (format!("npm run {name}"), is_parallel)));
        } else if !word.starts_with('-') {
            all.push((word.to_owned(), is_parallel));
        }
    }
    Some(all)
}

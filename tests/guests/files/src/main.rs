//! Runs the actions in its arguments in order, and prints one line for each:
//!
//! - `ls PATH`: the names in a directory, sorted, directories with a `/`;
//! - `cat PATH`: the content, bytes that are not printable as `\xNN`;
//! - `sum PATH`: the length and a 64-bit FNV-1a of the content;
//! - `write PATH TEXT`: a whole file; `append PATH TEXT`: at its end;
//! - `rm PATH`, `mkdir PATH`;
//! - `env NAME`: a variable; `args`: how many arguments there are;
//! - `ask PROMPT`: a line of standard input; `copy`: all of it, and its length;
//! - `tty`: whether standard input and output are terminals; `hide`: turns the terminal's echo off;
//! - `fail`: exits with 1;
//! - `wait`: blocks until the task is stopped.
//!
//! A failed action prints `act PATH: error: KIND` and the next one runs, since tests also check refusals.

use std::fs::{self, OpenOptions};
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

fn main() {
    let mut args = std::env::args().skip(1);
    while let Some(act) = args.next() {
        let mut next = || args.next().unwrap_or_default();
        let (on, result) = match act.as_str() {
            "args" => (String::new(), Ok(std::env::args().count().to_string())),
            "wait" => wait(),
            "fail" => std::process::exit(1),
            "ask" => {
                let prompt = next();
                let result = ask(&prompt);
                (prompt, result)
            }
            "copy" => {
                let copied = io::copy(&mut io::stdin(), &mut io::stdout());
                (String::new(), copied.map(|len| len.to_string()))
            }
            "tty" => {
                let (input, output) = (io::stdin().is_terminal(), io::stdout().is_terminal());
                (String::new(), Ok(format!("{input} {output}")))
            }
            "hide" => (String::new(), io::stderr().write_all(b"\x1b[12h").map(|()| String::new())),
            "ls" | "cat" | "sum" | "rm" | "mkdir" | "env" => {
                let path = next();
                let result = read(&act, &path);
                (path, result)
            }
            "write" | "append" => {
                let (path, text) = (next(), next());
                let result = write(&act, &path, &text);
                (path, result)
            }
            other => (other.to_owned(), Err(io::Error::other("no such act"))),
        };
        match result {
            Ok(text) => println!("{act} {on}: {text}"),
            Err(error) => println!("{act} {on}: error: {:?}", error.kind()),
        }
    }
}

fn read(act: &str, path: &str) -> io::Result<String> {
    match act {
        "ls" => list(path),
        "cat" => Ok(fs::read(path)?.escape_ascii().to_string()),
        "sum" => fs::read(path).map(|bytes| format!("{} {:016x}", bytes.len(), fnv1a(&bytes))),
        "rm" => fs::remove_file(path).map(|()| "removed".to_owned()),
        "mkdir" => fs::create_dir(path).map(|()| "made".to_owned()),
        _ => Ok(std::env::var(path).unwrap_or_else(|_| "(not set)".to_owned())),
    }
}

fn write(act: &str, path: &str, text: &str) -> io::Result<String> {
    let mut options = OpenOptions::new();
    match act {
        "append" => options.append(true).create(true),
        _ => options.write(true).create(true).truncate(true),
    };
    let mut file = options.open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    Ok(format!("{} bytes", text.len()))
}

fn ask(prompt: &str) -> io::Result<String> {
    print!("{prompt}");
    io::stdout().flush()?;
    io::stdin().lines().next().unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()))
}

fn list(path: &str) -> io::Result<String> {
    let mut names = Vec::new();
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        let slash = if entry.file_type()?.is_dir() { "/" } else { "" };
        names.push(format!("{}{slash}", entry.file_name().to_string_lossy()));
    }
    names.sort();
    Ok(names.join(" "))
}

fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

fn wait() -> ! {
    println!("wait : waits");
    loop {
        std::thread::sleep(Duration::from_secs(3600));
    }
}

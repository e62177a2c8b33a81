//! Groups the commands in the help by what the user needs. The first group follows docs/recover.md.

const GROUPS: [(&str, &[&str]); 5] = [
    (
        "Recover what was lost",
        &["timeline", "undo", "bin", "rollback", "restore-volume", "restore", "unfreeze"],
    ),
    ("Find out what happened", &["status", "watch", "explain", "diff", "inspect", "history"]),
    (
        "Delete with approval",
        &["plan", "request", "approve", "reject", "cancel", "release", "erase"],
    ),
    ("Protect", &["backup", "drill", "legal-hold"]),
    ("Set up", &["init", "adopt", "check", "doctor", "completion"]),
];

/// clap has headings only for flags.
pub fn grouped(command: clap::Command) -> clap::Command {
    let mut text = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        text += &format!("\n{heading}:\n");
        for one in names.iter().filter_map(|name| command.find_subcommand(name)) {
            text += &format!("  {:15} {}\n", one.get_name(), one.get_about().unwrap_or_default());
        }
    }
    command.help_template(text + "\nOptions:\n{options}")
}

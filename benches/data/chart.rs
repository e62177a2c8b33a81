//! Draws the fleet's times beside Velero's, as an SVG image.

const LEFT: f64 = 130.0;
const LONGEST_BAR: f64 = 440.0;
const ROW_HEIGHT: usize = 62;

/// Each row has the name of a job, Reprieve's seconds and Velero's seconds.
pub fn draw(title: &str, rows: &[(&str, f64, f64)]) -> String {
    let longest = rows.iter().map(|(_, own, other)| own.max(*other)).fold(0.0, f64::max);
    let height = 48 + rows.len() * ROW_HEIGHT;
    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="700" height="{height}" role="img" font-family="sans-serif" font-size="14">"#
        ),
        format!("<title>{title}</title>"),
        r#"<rect width="100%" height="100%" fill="white"/>"#.to_owned(),
        format!(r#"<text x="16" y="28" font-weight="bold">{title}</text>"#),
    ];

    for (index, (job, own, other)) in rows.iter().enumerate() {
        let top = 48 + index * ROW_HEIGHT;
        lines.push(format!(r#"<text x="16" y="{}">{job}</text>"#, top + 27));
        for (tool, seconds, colour, y) in
            [("Reprieve", own, "#1f6fb5", top), ("Velero", other, "#9aa3ad", top + 24)]
        {
            let width = seconds / longest * LONGEST_BAR;
            lines.push(format!(
                r#"<rect x="{LEFT}" y="{y}" width="{width:.0}" height="20" fill="{colour}"/><text x="{:.0}" y="{}">{tool} {seconds:.0} s</text>"#,
                LEFT + width + 8.0,
                y + 15
            ));
        }
    }
    lines.join("\n") + "\n</svg>\n"
}

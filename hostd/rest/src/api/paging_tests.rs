use super::*;

/// Each number stands for a disk.
impl Pageable for u32 {
    const FIELDS: &'static [(&'static str, Getter<Self>)] = &[
        ("name", |it| json!(format!("Disk-{it}"))),
        ("id", |it| json!(format!("{it:08}-7777-7777-7777-777777777777"))),
        ("bytes", |it| json!(it % 3 * 5)),
        ("vms", |it| if *it < 3 { json!(["db", "web"]) } else { json!([]) }),
        ("template", |it| json!((*it == 4).then_some("base"))),
        ("status", |it| json!(if *it == 6 { "Locked" } else { "Ok" })),
    ];
}

fn page(query: &str) -> Result<(Vec<u32>, usize), Problem> {
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    let pairs: Vec<_> = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    Ok(Paging::<u32>::parse(&pairs)?.select((1..=12).rev()))
}

#[test]
fn a_page_is_filtered_then_sorted_then_cut() {
    for (query, items, total) in [
        ("limit=2", vec![12, 11], 12),
        ("limit=0", vec![], 12),
        ("offset=99&limit=5", vec![], 12),
        ("sort=name&offset=8&limit=3", vec![9, 10, 11], 12),
        ("sort=-bytes&limit=5", vec![2, 5, 8, 11, 1], 12),
        ("sort=-template,-vms&limit=4", vec![4, 1, 2, 3], 12),
        ("filter=vms:web", vec![2, 1], 2),
        ("filter=vms:,template:&filter=!bytes:0|10&limit=1", vec![10], 2),
        ("filter=status:locked", vec![6], 1),
        ("filter=template:BASE", vec![], 0),
        ("q=dISK-1 WEB", vec![1], 1),
        ("q=7", vec![7], 1),
        ("q=00000005", vec![5], 1),
    ] {
        assert_eq!(page(query), Ok((items, total)), "{query}");
    }
}

#[test]
fn invalid_parameters_are_rejected() {
    let long = format!("q={}", "a ".repeat(TERMS_MAX + 1));
    for query in ["limit=1001", "limit=1&limit=2", "offset=-1", "sort=", "filter=name", "filter=size:1", &long] {
        assert_eq!(page(query).unwrap_err().status, 400, "{query}");
    }
    assert!(page("sort=size").unwrap_err().detail_with_action().contains("name, id, bytes"));
}

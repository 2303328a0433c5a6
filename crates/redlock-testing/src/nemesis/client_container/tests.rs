use super::*;

#[test]
fn a_reconnection_restores_fixed_addresses_aliases_and_links() {
    let inspected = "back,10.0.0.5 fd00::5,api,shop-a-1:first\nfront,\n";
    let [back, front] = parse_endpoints(inspected).try_into().unwrap();
    let options = "--ip=10.0.0.5 --ip6=fd00::5 --alias=api --link=shop-a-1:first";
    assert_eq!(back.network, "back");
    assert_eq!(back.options.join(" "), options);
    assert_eq!(front.network, "front");
    assert!(front.options.is_empty());
}

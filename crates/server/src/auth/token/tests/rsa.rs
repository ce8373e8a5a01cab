//! Test tokens signed with a throwaway RSA key. They are hard-coded because `ring` cannot generate RSA keys.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;

/// The modulus of the public key. The exponent is 65537.
pub const MODULUS: &str = concat!(
    "yiazO3UsVBp3zij8NEQIiSVz-sJF3vCeRjsT04k-r738g2oXUBOEDeT5EAeqCDd2VD6pD835KrEVVYuakhbfS6ySK0k1FFkdONOsB4x0memkfZ",
    "UIgARI1a2o0eTxeggiW1x82vRQVmvhGzLvy-nMHyyJisE-P_i2pw1rUKwBmiH2JC9BAt9KprMaCoHA-3gd0XLYe-dMcwnliwZpKLh9chMi8amC",
    "2TpNP_qTQ2YWlQG7hKxoDUQTbafD71-dRZGDWN-tv_ZaUAR1XgKzN0nS7ksVDWzhgoXF07F_3bx6E-FKAKiTsbafpyAVtYXWTfw4shujPpa4mK",
    "js2z4vVKK0sQ",
);

/// The token expires in 2100.
const CLAIMS: &str = r#"{"sub":"ada","iss":"https://login.example","aud":"dwell","exp":4102444800}"#;

/// Returns an (algorithm name, signed token) pair for each RSA algorithm.
pub fn tokens() -> impl Iterator<Item = (&'static str, String)> {
    let part = |text: &str| BASE64_URL_SAFE_NO_PAD.encode(text);
    let token = move |(algorithm, signature): (&'static str, &'static str)| {
        let header = format!(r#"{{"alg":"{algorithm}","kid":"rsa"}}"#);
        (algorithm, format!("{}.{}.{signature}", part(&header), part(CLAIMS)))
    };
    SIGNATURES.into_iter().map(token)
}

const SIGNATURES: [(&str, &str); 6] = [
    (
        "RS256",
        concat!(
            "yTNfl01S7TxUaD8i_Nvo_lJgVVNQPROwZ88T1hBDL-DZpjlPJqlRodNljUxvJfyPVFaLa7hov0IV2z1qR55CauF-Z7s6qrBUd_Sb_-cwuCj6qC",
            "O7FRQtzGqBVX21ZFBBDF3WdV4ZtfRTfz272GibmWeAjeKmKtKHZxEpsJ2PEyEgT8TupzS4RnfqiucVQJTq76Wme2EMR9tMIhBdmXvaeBTWLFmf",
            "CIzAhSArE0OVQO0Sc9iG8sIQABzXExF0YgVOrzmJF3cYz8TYmx6s1yPZ9nuQp0Z8Rd_y02U9wkERWVPeVz7uHyMu3NkLM38zM37LHX4ulWUsh6",
            "XE0MTp2BJhMA",
        ),
    ),
    (
        "RS384",
        concat!(
            "Vlef5uDC-vNElKYe_2afaDvdj_5v34JcFGnjYoExrZ91NHjo7XxzYQ1gLalLbwoyUfSzbYHkj1aE7fUqinpH3EcOdhCs2saCkx-fZOFWol0fEt",
            "2udw7GWrj6VW1vTVqhfb9tvgXBANSe7VyWSQgKJXg6xRr20jEtnIAzPkDocGwKofNk0wQaOk9GFUMVxvb-e_3dI2O8ghJkNXdWOuV6DaGFmKpj",
            "tcTcE2Bs6ZlaEyob0OkQx4ErCz5BKmkqkPnmJSPIbPWohnJn6mIVkhZKzZupcAq-XHRZniDi81AXEVJSdjwqtDav22omme-EU9SqPX3CChckeL",
            "OqCkF_CHoZTQ",
        ),
    ),
    (
        "RS512",
        concat!(
            "gEnZN1wLRtP1GOoLc0CTcYrHgYqrxvBgSnKitsR76rezV9q2TiH_91eWAOYVtypGvhlTGotfrWhvdOwvoTc1Xt3ByShbyCx7yZfclFndxz4tAl",
            "5QdLQo4PdZwOkKayQt2F1bg01EuBYhMxTJuCYhARCxPEf4CghoOSZaMux7ejDDStda_RNNqV5OCrKbBuQpb3U4y4NsW_RbKcdj_hOUn0I7n3D6",
            "Wmu-DunHPA_H8toaKYgi811sWvDfpST8W-eooUWz6rUvKBGeGx_Su21dKYKbu0fleGGdiS3rKbXI5yyroHKT2YQEKYANc7tGzUD18U3msH4xAy",
            "bCVhIedMlDhA",
        ),
    ),
    (
        "PS256",
        concat!(
            "pP5f8X0a6G7LyJHAivWdQaneLHg1pEKwVZdqDRzbakz2U82V7sMTc3-uW5OjLhokPLywNv2LO4cJ64W1GJdTRkdUqkqSFH67r2JlRQ4xEVM12E",
            "kJLOFrZksPVkf_cSIzO1BQCErXmzN-ycjwnfn6hM2pnWI-udUrFUOLfb9F69gNAHocPejlE1o1XFvXMDPGlR_RrXdcpVtp0xfxuwYv5sR2ZB_Z",
            "K2JyIWYv4L4InA7av7jI11zDM5JtP3SVwTDFKAK8djNGps9xN7xcYKpmX8XkVMRrfhyUgvjLx0eQSUJs_3RvtxT6clyem9xG41X1O1jPY8aKDU",
            "HvNawz7befrQ",
        ),
    ),
    (
        "PS384",
        concat!(
            "J5E7IK2VAPm9T938_-YNIP9dxJBBJjLajri-iWJgO78ZqPNQWEvmla5Nxf_MLIwEoKON6wIiM_rX6p828UVX0-_yXdZWQc90kIGql6LmbN0z0-",
            "MKxvetusQYVn6fIltjBBFa1SankJ9JdpDU7eKrMkPvH_L0X0v71Y__t5NL20-5Waz1QhqzH_AJvj2gteanfJu7Jxu4KZA4n2EMokDc5uyGpSz0",
            "1DoCbn6_Lrt1LW1UZt8biQYWJFwSxh5E0QmyFE0fgiO_jVjQ_2D0DxUbYFVPb5CgvoiFMHtjlGwYZzd0XBKdCSxKKsFUdLeMm_gQjnsbq0RuPC",
            "xSvzkMNF7PMw",
        ),
    ),
    (
        "PS512",
        concat!(
            "d_-FCo9M8MyAZNp3HRdm91U_CQPljjdE7-sx_-W0yMkbXHVOwvttjAWvYDlcl3-WjXk3lQpfkPn1GiK33oXEIBLDxub4MBB_d3DQofVD-rDlL_",
            "XWXIuACbv4EZq03dwO5WzX1ywiUtOYS8-a3145ikgosMn0GYA7cjUi_2ZGq-Ipa8foRyn7fuxHjEW5sY1qUg35SPQ5AArwOC0PKnLUgXWWqknE",
            "tyh-VJA4lgEKlJo4Fxt0IsD9Mu1BuTBb7vLcjkU8jQ7r4kRqhHZDYbvHRusS5KIGzr01QgDjxgHgVmK3R8VYkyhWs55b4GLiTXvUhoTYv1GcMV",
            "urviCX6YqtYw",
        ),
    ),
];

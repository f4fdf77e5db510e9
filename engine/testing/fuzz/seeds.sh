#!/bin/bash
# Writes a first input for each fuzz target into the directory of that name, here.
set -euo pipefail
mkdir -p batch crl http jks jwks jwt pem pkcs12 wire x509 ca

printf '{"alg":"EdDSA","kid":"k"}\n%s' \
  '{"sub":"a","iss":"idp","aud":["weir"],"scope":["a"],"iat":1,"nbf":1,"exp":2000}' > jwt/signed
printf 'n,a=a,\1auth=Bearer eyJhbGciOiJFZERTQSJ9.e30.AAAA\1\1' > jwt/message
key='"x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"'
echo '{"keys":[{"kty":"OKP","crv":"Ed25519","use":"sig","key_ops":["verify"],'"$key"'},
  {"kty":"EC","crv":"P-256","alg":"ES256","y":"AQ",'"$key"'},{"kty":"RSA","n":"AQ","e":"AQAB"}]}' > jwks/keys
printf 'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a\r\n{}\r\n0\r\nA: b\r\n\r\n' > http/chunked
printf 'HTTP/1.1 302 -\r\nLocation: ../c?d\r\nRetry-After: 1\r\nContent-Length: 0\r\n\r\n' > http/redirect
printf 'POST http://h/p?q HTTP/1.1\r\nContent-Length: 1\r\n\r\nx' > http/request
printf 'https://u:p@[::1]:81/a?b#c' > http/url
printf '\0\3\0\1\0\0\0\1\0\1c\0\0\0\1\0\1t' > wire/metadata
{ head -c 11 /dev/zero; printf '\71\0\0\0\0\2'; head -c 43 /dev/zero; printf '\1\16\0\0\0\1\2x\0'; } > batch/plain

cd ca
new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 9000)
policies=(-addext certificatePolicies=1.2.3,2.5.29.32.0)
"${new[@]}" -subj /CN=root -keyout root.key -out root.crt
"${new[@]}" -subj /O=a/CN=ca -keyout ca.key -out ca.crt -CA root.crt -CAkey root.key "${policies[@]}" \
  -addext 'nameConstraints=permitted;DNS:a.test,permitted;URI:.test,excluded;IP:10.0.0.0/255.0.0.0,excluded;email:b' \
  -addext policyMappings=1.2.3:1.2.4 -addext policyConstraints=requireExplicitPolicy:1 -addext inhibitAnyPolicy=1
"${new[@]}" -subj /O=a/CN=a.test/emailAddress=a@a -keyout leaf.key -out leaf.crt -CA ca.crt -CAkey ca.key \
  "${policies[@]}" -addext 'subjectAltName=DNS:*.a.test,IP:::1,URI:s://a.test/b,email:a@a' \
  -addext extendedKeyUsage=serverAuth -addext keyUsage=digitalSignature
for name in root ca leaf; do openssl x509 -in $name.crt -outform DER; done > ../x509/path
printf '[ca]\ndefault_ca=c\n[c]\ndatabase=index\ndefault_md=sha256\ncertificate=ca.crt\nprivate_key=ca.key
[e]\nissuingDistributionPoint=critical,fullname:URI:http://a.test/\n' > ca.cnf
: > index
openssl ca -config ca.cnf -revoke leaf.crt
openssl ca -config ca.cnf -gencrl -crldays 9 -crlexts e | openssl crl -outform DER > ../crl/list
{ openssl pkcs8 -topk8 -in leaf.key -iter 1 -passout pass:secret; cat leaf.crt; } > ../pem/store
export=(openssl pkcs12 -export -inkey leaf.key -in leaf.crt -name a -iter 1 -passout pass:secret)
"${export[@]}" -out ../pkcs12/modern
"${export[@]}" -nomac -keypbe PBE-SHA1-3DES -certpbe NONE -out ../pkcs12/without-mac
if command -v keytool; then
  keytool -importkeystore -noprompt -srckeystore ../pkcs12/modern -srcstorepass secret \
    -destkeystore ../jks/store -deststoretype JKS -deststorepass secret
fi

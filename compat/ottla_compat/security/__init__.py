"""TLS, SASL, ACLs, delegation tokens and quotas: the same cases and config files for both kinds of broker.

`server.properties` and `jaas.conf` configure one node with twelve listeners. The tests named `test_attack_NN`
send known attacks, most of them from CVE records. Ottla differs from Kafka 4.3.1 on purpose in these:

  06  A SCRAM message with a long name or a short proof gets an error response.
  09  Unsigned JWTs are not accepted by default.
  11  A connection gets one attempt with a JWT, and unknown key IDs cause few JWKS requests.
  12  A JWT may expire in the distant future.
  17  A config change is authorized before it is validated, so its error reveals no file.
  26  The default quota also applies to an empty client ID.
  27  A rejected JWT is not logged.

Attack 07, the timing of comparisons, is too small to measure through a socket.
"""

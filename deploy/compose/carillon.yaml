# The settings that the three nodes share. compose.yaml gives each its name.
data: /var/lib/carillon/data
listen: 0.0.0.0:7070
peers:
  n1: n1:7070
  n2: n2:7070
  n3: n3:7070
cluster-secret-file: /run/secrets/cluster-secret
admin-token-file: /run/secrets/admin.token
tls-cert: /run/secrets/server.pem
tls-key: /run/secrets/server-key.pem
# Continuous backup. Give each node AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in compose.yaml.
#archive-to: s3://BUCKET/PREFIX
#archive-recipient: [age1...]

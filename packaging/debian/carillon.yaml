# Configuration of carillon.service. The keys are the flags that `carillon serve --help` lists.
# After a change, run: systemctl restart carillon

# The service can write only here and in /var/lib/carillon-archive, unless a drop-in adds ReadWritePaths.
data: /var/lib/carillon

# Any address other than loopback needs TLS and authentication.
listen: 127.0.0.1:7070

# Continuous backup, to S3 with the credentials in /etc/default/carillon, or to a volume that all nodes mount at
# /var/lib/carillon-archive. The recipient is the public key from age-keygen.
#archive-to: s3://BUCKET/PREFIX
#archive-recipient: [age1...]

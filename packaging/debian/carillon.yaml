# Configuration of carillon.service. The keys are the flags that `carillon serve --help` lists.
# After a change, run: systemctl restart carillon

# The service can write nowhere else, unless a drop-in adds ReadWritePaths.
data: /var/lib/carillon

# Any address other than loopback needs TLS and authentication.
listen: 127.0.0.1:7070

# UNTESTED. Debian has no Cassandra package, so this uses the official image.
FROM cassandra:5.0
ENTRYPOINT ["member"]
CMD ["run"]

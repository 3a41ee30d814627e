# UNTESTED. Debian has no Cassandra package, so this uses the official image.
FROM cassandra:5.0
COPY --chmod=755 member /usr/local/bin/
ENTRYPOINT ["member"]
CMD ["run"]

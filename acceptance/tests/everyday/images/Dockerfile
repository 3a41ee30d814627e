# Stand-ins for official images, with Debian's programs. They take the same variables, and keep data in the same places.
FROM servers AS base

FROM base AS python
WORKDIR /app
ENV PYTHONUNBUFFERED=1
CMD ["python3"]

FROM base AS nginx
RUN rm /etc/nginx/sites-enabled/default
COPY nginx.conf /etc/nginx/conf.d/default.conf
EXPOSE 80
STOPSIGNAL SIGQUIT
CMD ["nginx", "-g", "daemon off; error_log /dev/stderr;"]

FROM base AS redis
WORKDIR /data
VOLUME /data
EXPOSE 6379
CMD ["redis-server", "--protected-mode", "no", "--dir", "/data"]

FROM base AS memcached
USER memcache
EXPOSE 11211
CMD ["memcached"]

FROM base AS postgres
RUN mkdir -p /var/lib/postgresql/data /run/postgresql && chown postgres /var/lib/postgresql/data /run/postgresql
COPY postgres /start
ENV PGDATA=/var/lib/postgresql/data PATH=/usr/lib/postgresql/15/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
VOLUME /var/lib/postgresql/data
EXPOSE 5432
STOPSIGNAL SIGINT
ENTRYPOINT ["/start"]
CMD ["postgres"]

FROM base AS mariadb
RUN rm -rf /var/lib/mysql/*
COPY mariadb /start
VOLUME /var/lib/mysql
EXPOSE 3306
ENTRYPOINT ["/start"]
CMD ["mariadbd"]

FROM base AS haproxy
STOPSIGNAL SIGUSR1
CMD ["haproxy", "-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"]

FROM base AS prometheus
VOLUME /prometheus
EXPOSE 9090
ENTRYPOINT ["prometheus", "--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]

FROM base AS node-exporter
ENTRYPOINT ["prometheus-node-exporter"]

FROM base AS mosquitto
EXPOSE 1883
CMD ["mosquitto", "-c", "/mosquitto/config/mosquitto.conf"]

FROM base AS etcd
CMD ["etcd"]

FROM base AS debian
CMD ["bash"]

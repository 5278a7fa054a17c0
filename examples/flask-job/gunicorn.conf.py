import os

# With only PORT, Gunicorn would listen on all interfaces, and clients could bypass Starling.
bind = f"{os.environ.get('STARLING_HTTP_HOST', '127.0.0.1')}:{os.environ.get('PORT', '8000')}"
